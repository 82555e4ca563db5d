package raftengine_test

import (
	"testing"

	"github.com/diarchy/diarchy/framework/enginetest"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/raftengine"
)

func stockStart(t *testing.T, trailing string) enginetest.Start {
	if race.Enabled {
		t.Skip("with the race detector, only the journal is tested, to save time")
	}
	return enginetest.Start{Driver: raftengine.Driver(), Options: map[string]string{"stock": "true", "trailing_logs": trailing}}
}

// TestConformanceStock_long runs all cases of enginetest's suite with option stock.
func TestConformanceStock_long(t *testing.T) { enginetest.Run(t, stockStart(t, "1000")) }

// TestDamageStock_long damages each file of a replica in turn. A replica with option stock repairs no
// log, but it must notice the damage. The excuses are those of raft-boltdb.
func TestDamageStock_long(t *testing.T) {
	const mapped = "bbolt maps the file into memory, and the process crashes if it reads beyond a shorter end"
	enginetest.Damage(t, stockStart(t, "5"), []enginetest.Excuse{
		{Kind: "foreign", File: "raft.db", Why: "the file does not name the replica that it belongs to"},
		{Scenario: "ServingLeader", File: "raft.db", Why: mapped},
		{Scenario: "ServingAlone", File: "raft.db", Why: mapped}, {Scenario: "ServingFollower", File: "raft.db", Why: mapped},
		{File: "raft.db", Place: "an older entry", Why: "the log keeps the entry at the snapshot's index, and reports an error if it is damaged"},
	}...)
}
