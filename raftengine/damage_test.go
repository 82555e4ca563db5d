package raftengine_test

import (
	"testing"

	"github.com/diarchy/diarchy/framework/enginetest"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/raftengine"
)

// TestDamage_extended damages each file of a replica in turn.
func TestDamage_extended(t *testing.T) { damageStore(t, "journal") }

func damageStore(t *testing.T, store string, excuses ...enginetest.Excuse) {
	options := map[string]string{"trailing_logs": "5", "log_store": store}
	enginetest.Damage(t, enginetest.Start{Driver: raftengine.Driver(), Options: options}, excuses...)
}

// TestDamage_long does the same on the older stores. They cannot pass all cases, so they have excuses.
func TestDamage_long(t *testing.T) {
	if race.Enabled {
		t.Skip("with the race detector, only the journal is tested, to save time")
	}
	const (
		noOwner    = "the file does not name the replica that it belongs to"
		appendOnly = "the store can only append, so a leader repairs its log only at its next start"
		atSnapshot = "the log keeps the entry at the snapshot's index, and reports an error if no replica has a good copy"
		mapped     = "bbolt maps the file into memory, and the process crashes if it reads beyond a shorter end"
		meta       = "bbolt checks the file only when it is opened"
		noStart    = "if a log is damaged in the middle, raft-wal does not report its beginning"
	)
	for _, store := range []struct {
		name    string
		excuses []enginetest.Excuse
	}{
		{"wal", []enginetest.Excuse{
			{Kind: "flip", File: "wal/*", Place: "an older entry", Why: atSnapshot}, {File: "wal/wal-meta.db", Why: meta},
			{Kind: "foreign", File: "wal/*", Why: noOwner}, {Scenario: "ServingLeader", File: "wal/*", Why: appendOnly},
			{Kind: "zero", File: "wal/*", Why: noStart}, {Kind: "cut", File: "wal/*", Why: noStart}, {Kind: "delete", File: "wal/*", Why: noStart},
		}},
		{"boltdb", []enginetest.Excuse{
			{Kind: "foreign", File: "raft.db", Why: noOwner}, {Scenario: "ServingLeader", File: "raft.db", Why: appendOnly},
			{File: "raft.db", Place: "an older entry", Why: atSnapshot},
			{Scenario: "ServingAlone", File: "raft.db", Why: mapped}, {Scenario: "ServingFollower", File: "raft.db", Why: mapped},
		}},
	} {
		t.Run(store.name, func(t *testing.T) { damageStore(t, store.name, store.excuses...) })
	}
}
