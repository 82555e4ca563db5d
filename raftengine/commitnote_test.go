package raftengine

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/memfs"
)

// After a start, raft commits the entries before the noted one again.
func TestCommitNoteOnlyAdvances(t *testing.T) {
	n, at := newCommitNote(directory{memfs.New(), "."}, 1, nil), entryID{Term: 3, Index: 9}
	defer n.close()
	for _, to := range []entryID{at, {Term: 3, Index: 8}, {Term: 4, Index: 9}} {
		if n.advance(to); n.last() != at {
			t.Fatalf("after %v, the note is %v", to, n.last())
		}
	}
}

// An idle replica must not wake for its note. After the close, the directory may belong to another replica.
func TestCommitNoteRests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.New()
		n := newCommitNote(directory{disk, "."}, 1, nil)
		n.advance(entryID{Term: 1, Index: 1})
		time.Sleep(2 * commitNoteEvery)
		synctest.Wait()
		if n.timer != nil {
			t.Fatal("the timer runs although the note is written")
		}
		n.close()
		n.advance(entryID{Term: 1, Index: 2})
		time.Sleep(2 * commitNoteEvery)
		if writes := disk.Count(memfs.Write); writes != 1 {
			t.Errorf("%d writes", writes)
		}
	})
}
