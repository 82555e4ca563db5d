package memfs_test

import (
	"math/rand/v2"
	"testing"
)

func TestHandOverLeavesUnsyncedChangesUnsynced(t *testing.T) {
	fs := disk(t)
	f := file(t, fs, "d/f")
	put(t, f, 0, []byte("old"))
	must(t, f.Sync())
	must(t, fs.SyncDir("d"))
	put(t, f, 0, []byte("new"))
	must(t, fs.Rename("d/f", "d/g"))
	_, err := fs.Lock("lock", "the old process")
	must(t, err)

	next := fs.HandOver()
	if _, err := f.WriteAt([]byte("bad"), 0); err == nil {
		t.Error("the old process can still write")
	}
	if _, err := next.Lock("lock", "the new process"); err != nil || string(next.Bytes("d/g")) != "new" {
		t.Errorf("the next process finds %q, and locks with %v", next.Bytes("d/g"), err)
	}
	outcomes := func() map[string]bool {
		seen := map[string]bool{}
		for seed := range uint64(100) {
			left := next.Crash(rand.New(rand.NewPCG(seed, 0)))
			seen["f="+string(left.Bytes("d/f"))+" g="+string(left.Bytes("d/g"))] = true
		}
		return seen
	}
	if seen := outcomes(); len(seen) != 4 {
		t.Errorf("a power cut leaves %v; expected either name with either content", seen)
	}
	must(t, file(t, next, "d/g").Sync())
	must(t, next.SyncDir("d"))
	if seen := outcomes(); len(seen) != 1 || !seen["f= g=new"] {
		t.Errorf("after the next process has synced, a power cut leaves %v", seen)
	}
}
