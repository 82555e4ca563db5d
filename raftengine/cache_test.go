package raftengine

import (
	"testing"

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
