package raftengine

import (
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

// With option stock, a group runs hashicorp/raft with its own defaults, on raft-boltdb. Of this package's
// additions it keeps only the mends, without which the engine would be wrong. docs/internals/raft-additions.md lists
// all additions. Package idle is not used at all. Each of the others asks settings.stock, or
// transport.stock, before it acts.

// stockCacheEntries is the size of raft's own LogCache, for which the library has no default.
const stockCacheEntries = 512

// applyStock refuses the options that contradict option stock, and chooses its log store.
func (s *settings) applyStock() error {
	switch {
	case s.numbering != 1:
		return fmt.Errorf("option %s = \"true\" is not part of hashicorp/raft: leave it out, or option %s", packedOption, stockOption)
	case s.logStore != "" && s.logStore != storeBolt:
		return fmt.Errorf("option %s = %q: with option %s the log is always in %q; leave one of them out", logStoreOption, s.logStore, stockOption, storeBolt)
	}
	s.logStore = storeBolt
	return nil
}

// useStockLimits gives c the library's size of a batch, and its ratio of lease and heartbeat timeout.
//
// BatchApplyCh stays on. Without it, raft batches the callers that wait in ApplyLog, and here the
// only caller is the goroutine feed. raft would sync nearly every entry by itself.
func useStockLimits(c *raft.Config) {
	stock := raft.DefaultConfig()
	c.MaxAppendEntries = stock.MaxAppendEntries
	c.LeaderLeaseTimeout = max(timeoutMin, c.HeartbeatTimeout/(stock.HeartbeatTimeout/stock.LeaderLeaseTimeout))
}

// cachedBackend puts raft's own LogCache in front of a backend.
type cachedBackend struct {
	*raft.LogCache
	raft.StableStore
	io.Closer
}

func withRaftsCache(back backend) backend {
	c, _ := raft.NewLogCache(stockCacheEntries, back) // refuses only a size below 1
	return cachedBackend{c, back, back}
}
