package vsrengine_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/enginetest"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// options make the log files small, so that the test cases fill more than one file.
var options = map[string]string{"segment_bytes": "1048576"}

func onDisk() enginetest.Start {
	return enginetest.Start{Driver: vsrengine.Driver(), Options: options, Skip: enginerig.Busiest}
}

func inMemory() enginetest.Start {
	return enginetest.Start{Driver: vsrengine.Driver(), Options: options, Durability: "memory", Skip: skipInMemory}
}

// skipInMemory returns the reason to skip a test case in memory mode, or "". Under the
// race detector it skips most cases, because they also run on disk.
func skipInMemory(name string) string {
	if race.Enabled && !strings.Contains(name, "Memory") && name != "FaultsUnderLoad" {
		return "the race detector runs this case on disk"
	}
	return enginerig.Busiest(name)
}

func onRaft() enginetest.Start {
	return enginetest.Start{Driver: raftengine.Driver(), Options: map[string]string{"trailing_logs": "1000"}}
}

// TestConformance_extended runs the test suite for engines (enginetest) on disk, in virtual
// time. It runs the suite once more over TCP and in real time.
func TestConformance_extended(t *testing.T) {
	t.Run("disk", func(t *testing.T) { enginetest.Run(t, onDisk()) })
	t.Run("tcp", func(t *testing.T) {
		s := onDisk()
		s.Real, s.Heartbeat, s.Election, s.Skip = true, 100*time.Millisecond, 500*time.Millisecond, enginerig.OnSockets
		enginetest.Run(t, s)
	})
}

// TestConformance_long runs the suite in memory mode.
func TestConformance_long(t *testing.T) { enginetest.Run(t, inMemory()) }

// TestDifferential_extended checks that clients see no difference between the engines.
func TestDifferential_extended(t *testing.T) { differential(t, 0) }

func TestDifferential_long(t *testing.T) { differential(t, 1, 2, 3) }

func differential(t *testing.T, seeds ...uint64) {
	if race.Enabled {
		t.Skip("make test runs this test without the race detector, to save time")
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			other := onDisk()
			if seed%2 == 1 {
				other = inMemory()
			}
			enginetest.Differential(t, seed, onRaft(), other)
		})
	}
}

// TestRestoreAcross_extended takes a backup on one engine and restores it on the other engine,
// in both directions.
func TestRestoreAcross_extended(t *testing.T) {
	for _, mode := range []struct {
		name  string
		start enginetest.Start
	}{{"disk", onDisk()}, {"memory", inMemory()}} {
		t.Run("raft to vsr on "+mode.name, func(t *testing.T) { enginetest.CrossRestore(t, onRaft(), mode.start) })
		t.Run("vsr to raft on "+mode.name, func(t *testing.T) { enginetest.CrossRestore(t, mode.start, onRaft()) })
	}
}
