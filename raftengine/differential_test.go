package raftengine_test

import (
	"fmt"
	"testing"

	"github.com/diarchy/diarchy/framework/enginetest"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/raftengine"
)

// TestDifferential_extended checks that the engine behaves the same on the log stores wal and boltdb.
func TestDifferential_extended(t *testing.T) { differential(t, 0) }

func TestDifferential_long(t *testing.T) { differential(t, 1, 2) }

func differential(t *testing.T, seeds ...uint64) {
	start := func(store string) enginetest.Start {
		return enginetest.Start{Driver: raftengine.Driver(), Options: map[string]string{"log_store": store, "trailing_logs": "10"}}
	}
	if race.Enabled {
		t.Skip("make test runs this test without the race detector, to save time")
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			enginetest.Differential(t, seed, start("wal"), start("boltdb"))
		})
	}
}

// TestRestoreAcross_extended saves a backup on one log store and restores it on another.
func TestRestoreAcross_extended(t *testing.T) {
	start := func(store string) enginetest.Start {
		return enginetest.Start{Driver: raftengine.Driver(), Options: map[string]string{"log_store": store}}
	}
	t.Run("wal to boltdb", func(t *testing.T) { enginetest.CrossRestore(t, start("wal"), start("boltdb")) })
	t.Run("boltdb to wal", func(t *testing.T) { enginetest.CrossRestore(t, start("boltdb"), start("wal")) })
}
