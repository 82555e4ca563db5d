package journal_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/storage/sharedlog"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

const firstOfNode = "node/groups/0"

// countOps counts the matching operations of journal 0, and makes them return err.
func (n *node) countOps(matches func(memfs.Op) bool, err error) *atomic.Int64 {
	var count atomic.Int64
	n.fs.Hook(func(op memfs.Op) error {
		if !strings.HasPrefix(op.Name, firstOfNode) || !matches(op) {
			return nil
		}
		count.Add(1)
		return err
	})
	return &count
}

func (n *node) backlog() *sharedlog.Backlog {
	b, err := sharedlog.Read(n.fs, "node")
	if err != nil {
		n.t.Fatal(err)
	}
	return b
}

func TestDeferredWritesOutlastAFailedFlush(t *testing.T) {
	s := snapshotOf(5, []byte{1})
	for name, ws := range map[string][]vsr.Write{
		"a chunk":          receive(s, []byte{1}, 1)[:1],
		"a seal":           receive(s, []byte{1}, 1)[1:],
		"the next segment": (&chain{op: 100}).run(1, 119<<10),
		"no writes":        nil,
	} {
		synctest.Test(t, func(t *testing.T) {
			n := busyNode(t)
			defer n.close()
			o := n.owners[0]
			before := o.durable
			n.fs.Fail(memfs.Write, firstSegmentOfNode, syscall.EIO)
			o.append(ws...)
			time.Sleep(time.Hour)
			synctest.Wait()
			if !errors.Is(o.failed, syscall.EIO) || o.durable != before {
				t.Errorf("%s: ticket %d is durable, and the failure is %v", name, o.durable, o.failed)
			}
			n.crashed().expectWhole(name)
		})
	}
}

func TestCloseFailsIfItCannotDetach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		n.countOps(changesBootState, syscall.EIO)
		if err := n.owners[0].j.Close(); !errors.Is(err, syscall.EIO) {
			t.Error(err)
		}
	})
}

func TestFailedJournalDoesNotDetach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		o := n.owners[0]
		o.store(n.chains[0].run(1, 100<<10)...) // it takes the deferred writes along
		o.breakDisk(n.fs)
		writes := n.countOps(changesBootState, nil)
		if _ = o.j.Close(); writes.Load() != 0 {
			t.Error("the boot file was written after the failure")
		}
	})
}

// Attaching and detaching cost two syncs each.
func TestAttachmentFollowsThePausesBetweenWrites(t *testing.T) {
	for _, pause := range []time.Duration{4 * time.Minute, 11 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t, 3)
			n.open()
			defer n.close()
			n.attach()
			time.Sleep(pause)
			changes := n.countOps(changesBootState, nil)
			for range 4 {
				for i := 2; i >= 0; i-- { // journal 0 has company
					n.owners[i].store(n.chains[i].run(1, 10)...)
				}
				time.Sleep(pause)
			}
			if changes.Load() != 0 {
				t.Errorf("a write every %s: %d writes of the boot file", pause, changes.Load())
			}
		})
	}
}

func TestAttachedJournalSyncsOnlyToBoundItsMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, 2)
		n.logBytes = 16 << 20
		o := n.owners[0]
		o.conf.SegmentBytes = 2 << 20
		n.open()
		defer n.close()
		n.attach()
		before := o.j.Stats().Syncs
		for i := range 40 {
			if i == 30 && o.j.Stats().Syncs != before {
				t.Errorf("%d syncs for less than 1 MiB", o.j.Stats().Syncs-before)
			}
			n.write(1)
			o.store(n.chains[0].run(1, 32<<10)...)
			time.Sleep(40 * time.Millisecond)
		}
		if o.j.Stats().Syncs == before {
			t.Error("more than 1 MiB is deferred")
		}
	})
}

func TestBacklogFillsOneSegmentAndBeginsTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		n.attach()
		o := n.owners[0]
		o.store(n.chains[0].run(1, 100<<10)...) // it is padded to the end of a block
		for o.j.Stats().Segments == 1 {
			o.store(n.chains[0].run(1, oneBlock)...)
		}
		n.crashed().expectWhole("after a crash")
	})
}

func TestBacklogDoesNotExtendAShortenedSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		n.attach()
		n.owners[0].store(n.chains[0].run(1, 3*blockBytes)...)
		left := n.crashed()
		size := left.firstDeferredBlock() + blockBytes
		left.fs.Put(firstSegmentOfNode, left.fs.Bytes(firstSegmentOfNode)[:size])
		err := journal.ApplyBacklog(left.fs, firstOfNode, left.backlog())
		if now := len(left.fs.Bytes(firstSegmentOfNode)); err == nil || int64(now) != size {
			t.Errorf("the file has %d bytes, and had %d: %v", now, size, err)
		}
	})
}

// The shared log drops its backlog if ApplyBacklog returns nil.
func TestApplyBacklogSucceedsOnlyIfTheJournalIsWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		crashed := n.crashed()
		b := crashed.backlog()
		for nth := 1; ; nth++ {
			fs := crashed.fs.Clone()
			failed := failNth(fs, "", nth, syscall.EIO)
			err := journal.ApplyBacklog(fs, firstOfNode, b)
			op := failed.Load()
			if op == nil {
				return
			}
			if op.Kind != memfs.Read && err == nil {
				t.Errorf("%+v failed without an error", op)
			}
			if fs.Hook(nil); err == nil {
				o := memberOf(t, fs, 0)
				found := o.open()
				n.expectEntries("after a failed read", 0, &found.State)
				o.close()
			}
		}
	})
}

// A journal that can never be opened must not keep the shared log from working.
func TestWhichDirectoriesABacklogWaitsFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		crashed := n.crashed()
		for _, x := range []struct {
			name  string
			harm  func(*memfs.FS)
			waits bool
		}{
			{"no journal", remove(firstOfNode + "/format"), false},
			{"damaged format", bothCopies(firstOfNode + "/format"), false},
			{"damaged boot file", bothCopies(firstOfNode + "/boot"), false},
			{"a file", func(fs *memfs.FS) {
				_ = fs.RemoveAll(firstOfNode)
				fs.Put(firstOfNode, nil)
			}, false},
			{"unreadable format", func(fs *memfs.FS) { fs.Unreadable(firstOfNode+"/format", 0, 1<<20) }, true},
			{"in use", func(fs *memfs.FS) { _, _ = fs.Lock(firstOfNode+"/lock", "") }, true},
		} {
			fs := crashed.fs.Clone()
			x.harm(fs)
			if err := journal.ApplyBacklog(fs, firstOfNode, crashed.backlog()); (err != nil) != x.waits {
				t.Errorf("%s: %v", x.name, err)
			}
		}
	})
}
