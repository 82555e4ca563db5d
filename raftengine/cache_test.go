package raftengine

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// The cache holds the entries 3 to 6. A deletion from their middle empties it.
func TestCacheKeepsWhatWasNotDeleted(t *testing.T) {
	for low := uint64(1); low <= 8; low++ {
		for high := low; high <= 8; high++ {
			c := newCache(8, 1<<10)
			c.add(entries(1, 3, 6))
			c.remove(low, high)
			for index := uint64(1); index <= 8; index++ {
				want := 3 <= index && index <= 6 && (index < low || index > high) && (low <= 3 || high >= 6 || low > 6 || high < 3)
				if got := c.get(index, new(raft.Log)); got != want {
					t.Errorf("after deleting %d to %d, it has entry %d: %v", low, high, index, got)
				}
			}
		}
	}
}

func TestCacheShrinksOnlyWhenWritesAreRare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, data, last := newCache(1000, logCacheBytes), make([]byte, 256<<10), uint64(0)
		write := func(count int, pause time.Duration) {
			for range count {
				last++
				c.add([]*raft.Log{{Index: last, Data: data}})
				time.Sleep(pause)
			}
		}
		for range 2 {
			first := last + 1
			write(50, 110*time.Millisecond)
			if !c.get(first, new(raft.Log)) {
				t.Error("a busy cache has shrunk")
			}
			write(6, 1100*time.Millisecond)
			if c.get(last-8, new(raft.Log)) || !c.get(last-3, new(raft.Log)) {
				t.Error("in a lull, it does not keep just the newest entries")
			}
		}
	})
}
