package repair

import (
	"testing"

	"github.com/diarchy/diarchy/raftengine/internal/snapstore"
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

// A log with another entry at the anchor's index may have other entries before it too.
func TestEntriesAreGivenOnlyBeforeAnEqualAnchor(t *testing.T) {
	h := &Healer{Config: Config{Replica: notRunning{}, Log: fiveEntries{}, Snapshots: new(snapstore.Store)}}
	for term, want := range map[uint64]int{2: 2, 3: 0} {
		if a := h.answerTo(question{first: 6, last: 7, anchor: entryID{Term: term, Index: 8}}); len(a.entries) != want {
			t.Errorf("an anchor of term %d gets %d entries", term, len(a.entries))
		}
	}
}
