package journal_test

import (
	"bytes"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// These tests are about a segment that has a part of the log, while the shared log has the rest.

const firstSegmentOfNode = "node/groups/0/log/0000000000000000.seg"

func TestEntryBeforeTheDeferredOnesCanBeRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, 2)
		n.open()
		defer n.close()
		o, w := n.owners[0], n.chains[0].run(1, 50)[0]
		o.store(w)
		n.attach()
		if body, err := o.j.Body(w.Entry.Op, w.Entry.Checksum); err != nil || !bytes.Equal(body, w.Entry.Body) {
			t.Errorf("read %d bytes: %v", len(body), err)
		}
	})
}

// The shared log has the only copy of these writes, so it keeps them while their place cannot be used.
func TestBacklogOutlastsAFaultOfItsSegment(t *testing.T) {
	for name, harm := range map[string]func(*node){
		"one bad block":  func(n *node) { n.fs.Unreadable(firstSegmentOfNode, n.firstDeferredBlock(), blockBytes) },
		"a missing file": func(n *node) { _ = n.fs.Remove(firstSegmentOfNode) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := busyNode(t)
				defer n.close()
				left := n.crashed()
				sound := left.fs.Bytes(firstSegmentOfNode)
				harm(left)
				if found := left.open(); found[0].Report.EndLost == nil || found[1].State.Unplaced {
					t.Errorf("the journals have found %+v and %+v", found[0].Report, found[1].Report)
				}
				if now := left.fs.Bytes(firstSegmentOfNode); now != nil && !bytes.Equal(now, sound) {
					t.Error("the segment has changed")
				}
				left.close()
				left.fs.Readable()
				left.fs.Put(firstSegmentOfNode, sound)
				left.expectWhole("when the fault has passed")
			})
		})
	}
}

func TestBacklogIsDroppedWithTheLostEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		left := n.crashed()
		_ = left.fs.Remove(firstSegmentOfNode)
		left.open()
		defer left.close()
		if left.log.Stats().Err == nil {
			t.Error("the shared log reports no error while it keeps the backlog")
		}
		left.owners[0].store(left.chains[0].run(1, 10)...)
		time.Sleep(time.Hour)
		if err := left.log.Stats().Err; err != nil || left.log.Backlog() != nil {
			t.Errorf("the shared log still keeps the backlog: %v", err)
		}
	})
}

// The last block also has an entry that only the segment has. Zeros in place of an unreadable block would destroy it.
func TestBacklogWaitsForAnUnreadableSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		n.attach()
		o := n.owners[0]
		o.store(n.chains[0].run(1, 2*blockBytes)...)
		n.fs.Fail(memfs.Write, framesFile, syscall.EIO)
		o.store(n.chains[0].run(1, 10)...)
		left := n.crashed()
		left.fs.Unreadable(firstSegmentOfNode, blockBytes, 64*blockBytes)
		left.applyBacklog()
		left.fs.Readable()
		left.expectWhole("when the disk works again")
	})
}

func TestFailedJournalWithoutDeferredWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		o := n.owners[0]
		o.store(n.chains[0].run(2, 100<<10)...) // too large for the shared log; the second begins a new segment
		n.fs.Fail(memfs.Write, "groups/0/record", syscall.EIO)
		o.append(vsr.Write{Kind: vsr.WriteRecord, Record: record(2)})
		time.Sleep(time.Second)
		if o.j.Close() == nil {
			t.Fatal("the journal has not failed")
		}
		found := o.open()
		n.expectEntries("opened again", 0, &found.State)
	})
}

// firstDeferredBlock returns the offset of the first empty block in the first segment of journal 0.
func (n *node) firstDeferredBlock() int64 {
	used := len(bytes.TrimRight(n.fs.Bytes(firstSegmentOfNode), "\x00"))
	return int64((used + blockBytes - 1) / blockBytes * blockBytes)
}

// applyBacklog opens and closes the shared log of a stopped node.
func (n *node) applyBacklog() {
	n.openLog(2)
	if err := n.log.Close(); err != nil {
		n.t.Fatal(err)
	}
}

// An error that may pass must not turn into a lost end, or into a log without the backlog's entries.
func TestOpenFailsIfItCannotApplyTheBacklog(t *testing.T) {
	for _, kind := range []memfs.Kind{memfs.Open, memfs.Write} {
		synctest.Test(t, func(t *testing.T) {
			n := busyNode(t)
			defer n.close()
			left := n.crashed()
			for range 2 { // when the shared log opens, and when the journal does
				left.fs.Fail(kind, firstSegmentOfNode, syscall.EIO)
			}
			left.openLog(2)
			if j, _, err := journal.Open(left.owners[0].conf); err == nil {
				_ = j.Close()
				t.Errorf("it opens after an error of kind %v", kind)
			}
			_ = left.log.Close()
			left.expectWhole("when the disk works again")
		})
	}
}

// Without the attachment in the boot file, an opening would not look for the entry in the shared log.
func TestEntryIsNotDurableIfTheJournalCannotAttach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, 1)
		n.openLog(1)
		o := n.owners[0]
		o.open()
		defer n.close()
		var isAttaching atomic.Bool
		n.fs.Hook(func(op memfs.Op) error {
			if op.Kind == memfs.Write && op.Off == 0 && strings.HasSuffix(op.Name, "groups/0/boot") {
				isAttaching.Store(true)
				return syscall.EIO
			}
			return nil
		})
		for range 10 {
			ticket := o.append(n.chains[0].run(1, 100)...)
			synctest.Wait()
			if isAttaching.Load() {
				o.until("the journal fails", func() bool { return o.failed != nil && o.durable < ticket })
				return
			}
		}
		t.Error("the journal has not tried to attach")
	})
}

// nodeWithAFullSegment returns a running node whose journal 0 has deferred writes up to the last byte of its first segment.
func nodeWithAFullSegment(t *testing.T) *node {
	n := newNode(t, 2)
	n.logBytes = 4 << 20
	n.open()
	n.attach()
	o := n.owners[0]
	for left := int(o.conf.SegmentBytes) - blockBytes - int(o.j.Stats().Bytes); left > 0; {
		size := left
		if size > 32<<10 {
			size = 16 << 10
		}
		o.store(n.chains[0].run(1, size-markSize-prefixSize-headerSize)...)
		left -= size
	}
	synctest.Wait()
	return n
}

func TestBacklogOfTwoSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := nodeWithAFullSegment(t)
		defer n.close()
		n.write(2)
		left := n.crashed()
		left.expectWhole("after a power cut")
		if size := len(left.fs.Bytes(firstSegmentOfNode)); size != int(n.owners[0].conf.SegmentBytes) {
			t.Errorf("the first segment has %d bytes", size)
		}
	})
}

func TestMarkInTheNextSegmentDoesNotHideAFailedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := nodeWithAFullSegment(t)
		n.fs.Fail(memfs.Write, firstSegmentOfNode, syscall.EIO)
		n.close()
		n.onDisk(n.fs).expectWhole("after the failure")
	})
}
