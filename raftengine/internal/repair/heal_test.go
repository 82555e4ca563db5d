package repair

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestEntryThatNoOtherVoterHasReachedIsNotCommitted(t *testing.T) {
	ends := map[raft.ServerID][]answer{"b": {{end: entryID{Term: 2, Index: 231}}}, "c": {{end: entryID{Term: 2, Index: 240}}}}
	for _, c := range []struct {
		voters int
		index  uint64
		want   bool
	}{{2, 241, true}, {2, 240, false}, {3, 241, false}} {
		if got := (replies{of: ends, voters: c.voters, running: 2}).allEndBefore(c.index); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
