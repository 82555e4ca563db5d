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
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// oneBlock is the size of a body whose write fills a block exactly. A small segment has room for five.
const oneBlock = blockSize - markSize - prefixSize - headerSize

// changesBootState is false for the write of a witness.
func changesBootState(op memfs.Op) bool {
	return op.Kind == memfs.Write && strings.HasSuffix(op.Name, "boot") && op.Off%(64<<10) == 0
}

func TestWritesThatQueueNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, o *owner, _ *memfs.FS) {
		c := newChain()
		o.append()
		if done, err := o.j.Now(c.run(1, 10)); !done || err != nil {
			t.Errorf("an idle journal: Now returns %t, %v", done, err)
		}
		o.close()
		o.append(c.run(1, 10)...)
		if done, _ := o.j.Now(c.run(1, 10)); done {
			t.Error("Now writes to a closed journal")
		}
		if n, oldest := o.j.Queued(); n != 0 || !oldest.IsZero() {
			t.Errorf("%d bytes are queued since %v", n, oldest)
		}
		if found := o.open(); len(found.State.Slots) != 1 {
			t.Errorf("found %v", ops(&found.State))
		}
	})
}

// The janitor fails while an entry is being synced.
func TestNothingBecomesDurableAfterAFailure(t *testing.T) {
	for _, isNow := range []bool{false, true} {
		inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
			c := newChain()
			for range 6 {
				o.store(c.run(1, oneBlock)...)
			}
			synctest.Wait()
			fs.Hook(func(op memfs.Op) error {
				if changesBootState(op) {
					time.Sleep(time.Millisecond)
					return syscall.EIO
				}
				if op.Kind == memfs.Sync {
					time.Sleep(time.Second)
				}
				return nil
			})
			o.store(vsr.Write{Kind: vsr.WriteTrim, Op: 6})
			synctest.Wait()
			before := o.durable
			if !isNow {
				o.append(c.run(1, 10)...)
			} else if _, err := o.j.Now(c.run(1, 10)); !errors.Is(err, journal.ErrClosed) {
				t.Errorf("Now returns %v", err)
			}
			time.Sleep(time.Minute)
			synctest.Wait()
			if done, _ := o.j.Now(c.run(1, 10)); done || o.failed == nil || o.durable != before {
				t.Errorf("after %v: Now writes: %t; ticket %d is durable", o.failed, done, o.durable)
			}
		})
	}
}

func TestMemoryModeStoresTheRecordAfterAnEntry(t *testing.T) {
	o := newOwner(t, memfs.New())
	o.conf.Memory = true
	o.format().open()
	if !o.j.Admits(1 << 20) {
		t.Error("a batch must wait for room on the disk")
	}
	o.store(newChain().write(1, nil), vsr.Write{Kind: vsr.WriteRecord, Record: record(2)})
	o.close()
	found := o.open()
	defer o.close()
	if view := found.State.Record.View; view != 2 || o.j.Stats().Segments != 0 {
		t.Errorf("view %d, %+v", view, o.j.Stats())
	}
}

func TestMarkAfterAFullSegment(t *testing.T) {
	for _, hasRoom := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			o, fs := formatted(t)
			o.conf.MayGrow = func(_, _ int64) bool { return hasRoom }
			o.open()
			size, c := len(fs.Bytes(seg0)), newChain()
			for range 5 {
				o.store(c.run(1, oneBlock)...)
			}
			filled := o.j.Stats()
			time.Sleep(time.Second)
			o.close()
			s := o.j.Stats()
			if marks := s.Flushes - filled.Flushes; filled.Segments != 1 || marks > 1 || (marks == 1) != hasRoom || len(fs.Bytes(seg0)) != size {
				t.Errorf("room %t: %+v, then %+v; the first file has %d bytes", hasRoom, filled, s, len(fs.Bytes(seg0)))
			}
		})
	}
}

func TestLargestEntryOfASegment(t *testing.T) {
	const largest = oneBlock + 3*blockSize
	for size, fits := range map[int]bool{largest: true, largest + 1: false} {
		inBubble(t, func(t *testing.T, o *owner, _ *memfs.FS) {
			o.append(newChain().run(1, size)...)
			synctest.Wait()
			if (o.failed == nil) != fits || (o.durable == 1) != fits {
				t.Errorf("%d bytes: ticket %d is durable, and the failure is %v", size, o.durable, o.failed)
			}
		})
	}
}

func TestStoppingWaitsForASlowDiskButNotForAFullOne(t *testing.T) {
	for name, stop := range map[string]func(*journal.Journal){
		"StopWaitingForRoom": (*journal.Journal).StopWaitingForRoom,
		"Close":              func(j *journal.Journal) { _ = j.Close() },
	} {
		for _, cause := range []error{nil, syscall.ENOSPC} {
			inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
				fs.Hook(func(op memfs.Op) error {
					if op.Kind != memfs.Preallocate {
						return nil
					}
					time.Sleep(100 * time.Millisecond)
					return cause
				})
				last := o.append(newChain().run(30, oneBlock)...)
				synctest.Wait()
				stop(o.j)
				time.Sleep(time.Minute)
				synctest.Wait()
				mustFail := cause != nil && name != "Close"
				if (o.durable == last) != (cause == nil) || (o.failed != nil) != mustFail {
					t.Errorf("%s, %v: ticket %d of %d is durable, and the failure is %v", name, cause, o.durable, last, o.failed)
				}
			})
		}
	}
}

func TestCloseTellsWhyWritesAreNotDurable(t *testing.T) {
	inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
		o.breakDisk(fs)
		if err := o.j.Close(); !errors.Is(err, syscall.EIO) {
			t.Error(err)
		}
	})
}

func TestWhichLogsGrowWithTheirRate(t *testing.T) {
	for _, x := range []struct {
		name                 string
		plain                bool
		smallBatch, segments int
		reserves             bool
	}{{"plain", true, 0, 6, false}, {"small batches", false, 4096, 6, true}, {"always reserved", false, 0, 3, false}} {
		synctest.Test(t, func(t *testing.T) {
			fs := memfs.New()
			o := newOwner(t, fs)
			o.conf.SegmentFirst, o.conf.SegmentBytes, o.conf.BatchBytesMax = 1, 1<<20, 100<<10
			o.conf.Plain, o.conf.SmallBatch = x.plain, x.smallBatch
			reserves := false
			o.conf.Reserved = func() { reserves = true }
			if !x.plain {
				o.format()
			} else if err := journal.FormatPlain(o.conf, nil); err != nil {
				t.Fatal(err)
			}
			o.open()
			defer o.close()
			c := newChain()
			for range 100 {
				o.store(c.run(1, oneBlock)...)
				synctest.Wait()
				if c.op == 4 && reserves {
					t.Errorf("%s: a log of small files reserves room for large batches", x.name)
				}
			}
			if n := o.j.Stats().Segments; n != x.segments || reserves != x.reserves {
				t.Errorf("%s: %d segments; room for large batches is reserved: %t", x.name, n, reserves)
			}
		})
	}
}

func TestAdmitsBeforeRoomForLargeBatchesIsReserved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOwner(t, memfs.New())
		o.conf.SegmentFirst, o.conf.BatchBytesMax, o.conf.SmallBatch = 1, 100<<10, 4096
		o.format().open()
		synctest.Wait()
		if !o.j.Admits(4096) || o.j.Admits(4097) {
			t.Error("the limit is not that of a small batch")
		}
		synctest.Wait()
		o.close()
		o.conf.MayGrow = func(_, _ int64) bool { return false }
		o.open()
		defer o.close()
		if !o.j.Admits(100 << 10) {
			t.Error("the next opening does not know that the room is reserved")
		}
	})
}

func TestOldFilesServeALogThatMayNotGrow(t *testing.T) {
	for _, isShort := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			o, _ := formatted(t)
			var isLimited atomic.Bool
			o.conf.MayGrow = func(_, _ int64) bool { return !isLimited.Load() }
			o.conf.Short = func() bool { return isShort }
			o.open()
			defer o.close()
			c := newChain()
			fill(o, c, 100)
			isLimited.Store(true)
			o.store(c.run(8, 3000)...)
			synctest.Wait()
			if o.full != isShort {
				t.Errorf("the disk is short: %t; the log is full: %t", isShort, o.full)
			}
		})
	}
}

func TestOnlyAFullDiskCostsTheOldFiles(t *testing.T) {
	inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
		other := o.onDisk(o.conf.FS)
		other.conf.Dir = "other"
		other.format().open()
		defer other.close()
		for range 10 { // MakeRoom visits the journals in any order
			fill(o, &chain{op: vsr.Op(o.ticket)}, 30)
			fs.Fail(memfs.Open, "taken", syscall.EIO)
			if other.trySnapshot(5, nil) == nil || !other.j.MakeRoom() {
				t.Fatal("no old files are left")
			}
		}
		fill(o, &chain{op: vsr.Op(o.ticket)}, 30)
		o.close()
		if other.j.MakeRoom() {
			t.Error("files of a closed journal were removed")
		}
	})
}

func TestJournalFailsWithItsWitness(t *testing.T) {
	for _, kind := range []memfs.Kind{memfs.Write, memfs.Sync} {
		inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
			fs.Fail(kind, "boot", syscall.EIO)
			o.append(newChain().run(1, 10)...)
			synctest.Wait()
			if !errors.Is(o.failed, syscall.EIO) || o.durable != 0 {
				t.Errorf("ticket %d is durable, and the failure is %v", o.durable, o.failed)
			}
		})
	}
}
