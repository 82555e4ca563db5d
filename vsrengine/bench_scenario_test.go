package vsrengine_test

import (
	"testing"

	"github.com/diarchy/diarchy/internal/lab/bench"
	"github.com/diarchy/diarchy/vsrengine"
)

func measured(durability string) bench.Engine {
	return bench.Engine{Name: "vsrengine", Driver: vsrengine.Driver(), Durability: durability}
}

// inBothModes runs a scenario with the log on disk and in memory.
func inBothModes(b *testing.B, scenario func(*testing.B, bench.Engine)) {
	for _, durability := range []string{"disk", "memory"} {
		b.Run(durability, func(b *testing.B) { scenario(b, measured(durability)) })
	}
}

// BenchmarkFollowerProcess measures nothing: other benchmarks start it as a follower in
// a process of its own.
func BenchmarkFollowerProcess(b *testing.B) { bench.Follow(b, vsrengine.Driver()) }

func BenchmarkScenarioDown(b *testing.B)     { inBothModes(b, bench.Down) }
func BenchmarkScenarioSizes(b *testing.B)    { inBothModes(b, bench.Sizes) }
func BenchmarkScenarioReplicas(b *testing.B) { inBothModes(b, bench.Replicas) }
func BenchmarkScenarioCatchUp(b *testing.B)  { inBothModes(b, bench.CatchUp) }
func BenchmarkScenarioRestart(b *testing.B)  { bench.Restart(b, measured("disk")) }
func BenchmarkScenarioWrites(b *testing.B)   { bench.Writes(b, measured("disk"), 1, 512) }
func BenchmarkScenarioGrowing(b *testing.B)  { bench.Growing(b, measured("disk"), 1, 64, 512) }

func BenchmarkScenarioFrozen(b *testing.B) {
	inBothModes(b, func(b *testing.B, e bench.Engine) { bench.Frozen(b, e, 64) })
}

func BenchmarkScenarioAllocs(b *testing.B) {
	inBothModes(b, func(b *testing.B, e bench.Engine) { bench.Allocations(b, e, 64, 512) })
}

func BenchmarkScenarioSnapshot(b *testing.B) {
	inBothModes(b, func(b *testing.B, e bench.Engine) { bench.Snapshots(b, e, 64) })
}

func BenchmarkScenarioHandOver(b *testing.B) {
	inBothModes(b, func(b *testing.B, e bench.Engine) { bench.HandOver(b, e, 64) })
}

// BenchmarkScenarioIdle needs about 3 GiB of disk space for a thousand groups of three replicas.
func BenchmarkScenarioIdle(b *testing.B) {
	inBothModes(b, func(b *testing.B, e bench.Engine) {
		bench.IdleGroups(b, e, 1000, nil)
	})
}
