package raftengine_test

import (
	"testing"

	"github.com/diarchy/diarchy/internal/lab/bench"
	"github.com/diarchy/diarchy/raftengine"
)

var measured = bench.Engine{Name: "raftengine", Driver: raftengine.Driver(), Durability: "disk"}

// BenchmarkFollowerProcess runs a follower for other benchmarks, in its own process.
func BenchmarkFollowerProcess(b *testing.B) { bench.Follow(b, measured.Driver) }

func BenchmarkScenarioDown(b *testing.B)     { bench.Down(b, measured) }
func BenchmarkScenarioFrozen(b *testing.B)   { bench.Frozen(b, measured, 64) }
func BenchmarkScenarioAllocs(b *testing.B)   { bench.Allocations(b, measured, 64, 512) }
func BenchmarkScenarioRestart(b *testing.B)  { bench.Restart(b, measured) }
func BenchmarkScenarioCatchUp(b *testing.B)  { bench.CatchUp(b, measured) }
func BenchmarkScenarioSnapshot(b *testing.B) { bench.Snapshots(b, measured, 64) }
func BenchmarkScenarioHandOver(b *testing.B) { bench.HandOver(b, measured, 64) }
func BenchmarkScenarioWrites(b *testing.B)   { bench.Writes(b, measured, 1, 512) }
func BenchmarkScenarioGrowing(b *testing.B)  { bench.Growing(b, measured, 1, 64, 512) }

var unpacked = bench.Engine{Name: "raftengine with packed=false", Driver: raftengine.Driver(), Durability: "disk", Options: map[string]string{"packed": "false"}}

func BenchmarkScenarioRestartUnpacked(b *testing.B) { bench.Restart(b, unpacked) }
func BenchmarkScenarioCatchUpUnpacked(b *testing.B) { bench.CatchUp(b, unpacked) }

// BenchmarkScenarioIdle has fewer groups than vsrengine's, since raft runs a dozen goroutines
// for each group.
func BenchmarkScenarioIdle(b *testing.B) { bench.IdleGroups(b, measured, 200, nil) }
