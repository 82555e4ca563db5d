package world

import (
	"context"
	"fmt"

	"github.com/diarchy/diarchy/clustersim/internal/feed"
	"github.com/diarchy/diarchy/fsm"
)

const (
	// FeedGroup is the group whose durable machine has consumers.
	FeedGroup = "feed"

	// From the version BulkyFeed on, the machine has a database of BulkyFeedBytes.
	BulkyFeed, BulkyFeedBytes = 100, 128 << 20

	feedName = "builtin:feed%d"
)

// FeedMachine returns the name of a version of that group's machine.
func FeedMachine(version int) string { return fmt.Sprintf(feedName, version) }

func (w *World) feeds(p *Process, group string, version int) fsm.Factory {
	return func(context.Context) (fsm.Machine, error) {
		m := &feed.Durable{Machine: feed.New(&w.Ledger.Feed, group), Version: fmt.Sprint(version), AfterCommit: p.Computer.afterCommit}
		if version >= BulkyFeed {
			m.DatabaseBytes = BulkyFeedBytes
		}
		return m, nil
	}
}
