package raftengine

import (
	"sync"

	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/internal/base/flow/lull"
)

// cache keeps the newest entries of the log in memory, so that replicating and applying them
// needs no disk read. Unlike raft.LogCache it is also bounded in bytes, and truncating the log
// does not empty it. It shrinks when writes become rare.
//
// Invariants, under mu: the cache holds exactly the entries lo to hi, each at ring[index %
// len(ring)]. hi is 0 when the cache is empty. bytes is the size of the entries' data.
type cache struct {
	mu       sync.RWMutex
	ring     []*raft.Log
	lo, hi   uint64
	bytes    int
	bytesMax int
	short    func() bool // the node is short of memory; may be nil
	lull     lull.Watch
}

// newCache returns an empty cache. One for 0 entries stays empty.
func newCache(entries, bytes int) *cache {
	return &cache{ring: make([]*raft.Log, entries), bytesMax: bytes}
}

func (c *cache) place(index uint64) **raft.Log { return &c.ring[index%uint64(len(c.ring))] }

func (c *cache) get(index uint64, into *raft.Log) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.hi == 0 || index < c.lo || index > c.hi {
		return false
	}
	*into = **c.place(index)
	return true
}

// add stores entries that were just appended to the log.
func (c *cache) add(logs []*raft.Log) {
	if len(c.ring) == 0 {
		return
	}
	bytesMax := c.bytesMax
	if c.short != nil && c.short() {
		bytesMax = 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	added := 0
	for _, l := range logs {
		if c.hi != 0 && l.Index != c.hi+1 {
			c.empty()
		}
		if c.hi == 0 {
			c.lo = l.Index
		} else if c.hi-c.lo+1 == uint64(len(c.ring)) {
			c.dropOldest()
		}
		*c.place(l.Index) = l
		c.hi = l.Index
		c.bytes += len(l.Data)
		added += len(l.Data)
		c.trim(bytesMax)
	}
	c.lull.Add(added, c)
}

// Shrink is called in a lull.
func (c *cache) Shrink() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.trim(lull.KeepBytes)
}

// trim always keeps the newest entry.
func (c *cache) trim(bytesMax int) {
	for c.bytes > bytesMax && c.lo < c.hi {
		c.dropOldest()
	}
}

func (c *cache) dropOldest() {
	p := c.place(c.lo)
	c.bytes -= len((*p).Data)
	*p = nil
	c.lo++
}

func (c *cache) empty() {
	clear(c.ring)
	c.lo, c.hi, c.bytes = 0, 0, 0
}

// remove drops the entries from low to high.
func (c *cache) remove(low, high uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.hi == 0 || high < c.lo || low > c.hi:
	case low <= c.lo && high >= c.hi:
		c.empty()
	case low <= c.lo:
		for c.lo <= high {
			c.dropOldest()
		}
	case high >= c.hi:
		for ; c.hi >= low; c.hi-- {
			p := c.place(c.hi)
			c.bytes -= len((*p).Data)
			*p = nil
		}
	default:
		c.empty()
	}
}
