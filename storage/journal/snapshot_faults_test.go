package journal_test

import (
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

const snap5 = "r/snap/0000000000000005.snap"

// inBubble runs f with an open journal whose background work is done. The journal must leave no file open.
func inBubble(t *testing.T, f func(t *testing.T, o *owner, fs *memfs.FS)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		disk := &counting{FS: memfs.New()}
		o := newOwner(t, disk).format()
		o.open()
		defer func() {
			_ = o.j.Close()
			if n := disk.open.Load(); n != 0 {
				t.Errorf("%d files are left open", n)
			}
		}()
		synctest.Wait()
		f(t, o, disk.FS)
	})
}

// failNth makes the nth operation on paths with this part fail. The result tells which one that was, or nil.
func failNth(fs *memfs.FS, part string, n int, err error) *atomic.Pointer[memfs.Op] {
	var count atomic.Int64
	var failed atomic.Pointer[memfs.Op]
	fs.Hook(func(op memfs.Op) error {
		if !strings.Contains(op.Name, part) || count.Add(1) != int64(n) {
			return nil
		}
		failed.Store(&op)
		return err
	})
	return &failed
}

// trySnapshot ignores the error of Write, because Commit must repeat it.
func (o *owner) trySnapshot(op vsr.Op, payload []byte) error {
	w, err := o.j.NewSnapshot(snapshotAt(op))
	if err != nil {
		return err
	}
	for b := range slices.Chunk(payload, 1<<20) {
		_, _ = w.Write(b)
	}
	_, err = w.Commit()
	return err
}

// breakDisk makes the journal fail.
func (o *owner) breakDisk(fs *memfs.FS) {
	fs.Fail(memfs.Write, "record", syscall.EIO)
	o.append(vsr.Write{Kind: vsr.WriteRecord, Record: record(2)})
	o.until("the journal has failed", func() bool { return o.failed != nil })
}

func expectSnapshotFiles(t *testing.T, fs *memfs.FS, want ...string) {
	t.Helper()
	if names, _ := fs.ReadDir("r/snap"); !slices.Equal(names, want) {
		t.Errorf("the snapshots' directory has %v, expected %v", names, want)
	}
}

func TestSnapshotFailsWithAnyOfItsOperations(t *testing.T) {
	payload := make([]byte, 2<<20+1) // it is synced once before Commit
	for n, reached := 1, true; reached; n++ {
		inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
			failed := failNth(fs, "snap", n, syscall.EIO)
			err := o.trySnapshot(5, payload)
			if reached = failed.Load() != nil; !reached {
				return
			}
			if op := failed.Load(); op.Kind == memfs.Read && op.Off == 0 {
				n += 31 // the other whole pieces
			}
			if !errors.Is(err, syscall.EIO) {
				t.Errorf("%+v failed, and the snapshot returns %v", failed.Load(), err)
			}
			if _, err := o.j.ReadChunk(snapshotOf(5, payload), 0, 1); !errors.Is(err, journal.ErrGone) {
				t.Errorf("%+v failed, and a read returns %v", failed.Load(), err)
			}
			expectSnapshotFiles(t, fs)
		})
	}
}

// The owner may have trimmed its log up to the first of the two snapshots.
func TestFailedSnapshotLeavesTheEarlierOneOfItsOp(t *testing.T) {
	payload := payloadOf(100)
	for n, reached := 1, true; reached; n++ {
		inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
			s := o.takeSnapshot(5, payload)
			failed := failNth(fs, "snap", n, syscall.EIO)
			_ = o.trySnapshot(5, payload)
			reached = failed.Load() != nil
			fs.Hook(nil)
			o.checkSnapshot(s, payload)
			o.close()
			o.open()
			o.checkSnapshot(s, payload)
		})
	}
}

// A full disk costs only the snapshot. Any other error stops the journal, but a failed read of the new file is damage.
func TestReceivingFailsWithAnyOfItsOperations(t *testing.T) {
	for _, payload := range [][]byte{nil, make([]byte, 2<<20), make([]byte, 3<<20)} {
		s := snapshotOf(5, payload)
		for _, cause := range []error{syscall.EIO, syscall.ENOSPC} {
			for n, reached := 1, true; reached; n++ {
				inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
					failed := failNth(fs, "snap", n, cause)
					for _, w := range receive(s, payload, 1<<20) {
						o.append(w)
						synctest.Wait()
					}
					op := failed.Load()
					if reached = op != nil; !reached {
						return
					}
					if errors.Is(cause, syscall.ENOSPC) || op.Kind == memfs.Read {
						if o.failed != nil || !slices.Equal(o.badSeals, []vsr.Ticket{o.ticket}) {
							t.Errorf("%v in %+v: the failed seals are %v, and the failure is %v", cause, op, o.badSeals, o.failed)
						}
						expectSnapshotFiles(t, fs)
					} else if !errors.Is(o.failed, cause) || o.durable == o.ticket {
						t.Errorf("%v in %+v: ticket %d of %d is durable, and the failure is %v", cause, op, o.durable, o.ticket, o.failed)
					}
				})
			}
		}
	}
}

func TestLargeSnapshotsAreSyncedInSteps(t *testing.T) {
	payload := make([]byte, 5<<20)
	for name, store := range map[string]func(*owner){
		"taken": func(o *owner) { o.takeSnapshot(5, payload) },
		"received": func(o *owner) {
			for _, w := range receive(snapshotOf(5, payload), payload, 1<<20) {
				o.store(w)
				synctest.Wait()
			}
		},
	} {
		inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
			before := fs.Count(memfs.Sync)
			store(o)
			if n := fs.Count(memfs.Sync) - before; n != 3 {
				t.Errorf("%s: %d syncs, expected one for every 2 MiB and one at the end", name, n)
			}
		})
	}
}

func TestChunkOutOfOrderCostsOnlyItsSnapshot(t *testing.T) {
	payload := payloadOf(300)
	ws := receive(snapshotOf(5, payload), payload, 100)
	for _, x := range []struct {
		order  []int
		staged int64
	}{{[]int{1}, 0}, {[]int{0, 2}, 100}, {[]int{0, 2, 1, 2}, 100}, {[]int{0, 1, 2, 2}, 300}} {
		inBubble(t, func(t *testing.T, o *owner, _ *memfs.FS) {
			for _, i := range x.order {
				o.store(ws[i])
			}
			staged := o.j.Staged()
			o.store(ws[3])
			if staged != x.staged || len(o.badSeals) != 1 || o.j.Staged() != 0 {
				t.Errorf("chunks %v: %d bytes were staged, %d still are, and %d seals failed", x.order, staged, o.j.Staged(), len(o.badSeals))
			}
		})
	}
}

func TestFailedJournalLeavesUnfinishedSnapshotsAlone(t *testing.T) {
	inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
		o.store(receive(snapshotOf(5, payloadOf(100)), payloadOf(100), 50)[0])
		writing, _ := o.j.NewSnapshot(snapshotAt(6))
		complete, _ := o.j.NewSnapshot(snapshotAt(7))
		o.breakDisk(fs)
		writes := fs.Count(memfs.Write)
		_, writeErr := writing.Write([]byte{1})
		writing.Abort()
		_, commitErr := complete.Commit()
		if !errors.Is(writeErr, journal.ErrClosed) || !errors.Is(commitErr, journal.ErrClosed) || fs.Count(memfs.Write) != writes {
			t.Errorf("%d writes after the failure: %v; %v", fs.Count(memfs.Write)-writes, writeErr, commitErr)
		}
		_ = o.j.Close()
		expectSnapshotFiles(t, fs, "received.tmp")
	})
}

func TestClosedJournalRefusesEverything(t *testing.T) {
	inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
		ws := newChain().run(1, 10)
		o.store(ws...)
		s := o.takeSnapshot(5, payloadOf(100))
		w, _ := o.j.NewSnapshot(snapshotAt(6))
		o.close()
		_, commitErr := w.Commit()
		_, beginErr := o.j.NewSnapshot(snapshotAt(7))
		_, _, openErr := o.j.OpenSnapshot(5)
		_, chunkErr := o.j.ReadChunk(&s, 0, 1)
		_, bodyErr := o.j.Body(1, ws[0].Entry.Checksum)
		_, missingErr := o.j.Body(2, 1)
		for i, err := range []error{commitErr, beginErr, openErr, chunkErr, bodyErr, missingErr} {
			if !errors.Is(err, journal.ErrClosed) {
				t.Errorf("call %d returns %v", i, err)
			}
		}
		expectSnapshotFiles(t, fs, "0000000000000005.snap")
	})
}

func TestSecondCommitLeavesTheSnapshot(t *testing.T) {
	inBubble(t, func(t *testing.T, o *owner, _ *memfs.FS) {
		w, _ := o.j.NewSnapshot(snapshotAt(5))
		s, _ := w.Commit()
		if _, err := w.Commit(); !errors.Is(err, journal.ErrClosed) {
			t.Errorf("the second Commit returns %v", err)
		}
		w.Abort()
		o.checkSnapshot(s, nil)
	})
}

// Only damage makes a snapshot unusable for later readers.
func TestWhyAnOpenSnapshotCannotBeRead(t *testing.T) {
	for _, x := range []struct {
		name        string
		happen      func(*owner, io.Closer)
		want, later error
	}{
		{"damaged", func(*owner, io.Closer) {}, journal.ErrDamaged, journal.ErrDamaged},
		{"replaced", func(o *owner, _ io.Closer) { o.takeSnapshot(5, nil) }, journal.ErrGone, nil},
		{"journal closed", func(o *owner, _ io.Closer) { o.close() }, journal.ErrClosed, journal.ErrClosed},
		{"reader closed", func(_ *owner, r io.Closer) { _ = r.Close() }, os.ErrClosed, nil},
	} {
		inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
			o.takeSnapshot(5, payloadOf(100))
			_, r, _ := o.j.OpenSnapshot(5)
			defer r.Close()
			fs.Flip(snap5, 0, 1)
			x.happen(o, r)
			if _, err := io.ReadAll(r); !errors.Is(err, x.want) {
				t.Errorf("%s: the read returns %v", x.name, err)
			}
			_, again, err := o.j.OpenSnapshot(5)
			if err == nil {
				_ = again.Close()
			}
			if !errors.Is(err, x.later) {
				t.Errorf("%s: the next opening returns %v", x.name, err)
			}
		})
	}
}

func TestSnapshotOpensAfterAnErrorHasPassed(t *testing.T) {
	inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
		s := o.takeSnapshot(5, payloadOf(100))
		fs.Fail(memfs.Open, snap5, syscall.EMFILE)
		if _, _, err := o.j.OpenSnapshot(5); !errors.Is(err, syscall.EMFILE) {
			t.Errorf("without a descriptor: %v", err)
		}
		o.checkSnapshot(s, payloadOf(100))
	})
}

// A trim at op 5 keeps the file, because it is the snapshot to which the log is trimmed.
func TestDamagedSnapshotStaysUntilItIsReplaced(t *testing.T) {
	trimAt := func(op vsr.Op) func(*owner) {
		return func(o *owner) { o.store(vsr.Write{Kind: vsr.WriteTrim, Snapshot: snapshotOf(op, nil)}) }
	}
	takeAt := func(op vsr.Op) func(*owner) { return func(o *owner) { o.takeSnapshot(op, nil) } }
	for i, x := range []struct {
		happen func(*owner)
		stays  bool
	}{{takeAt(4), true}, {takeAt(6), false}, {trimAt(5), true}, {trimAt(6), false}} {
		inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
			o.close()
			fs.Put(snap5, []byte("damaged"))
			o.open()
			x.happen(o)
			o.close()
			if stays := fs.Bytes(snap5) != nil; stays != x.stays {
				t.Errorf("case %d: the file stays: %t", i, stays)
			}
		})
	}
}

func TestOpenJudgesEachFileAmongTheSnapshots(t *testing.T) {
	inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
		o.takeSnapshot(5, payloadOf(100))
		o.close()
		fs.Put("r/snap/notes", nil)
		fs.Put("r/snap/taken-1.tmp", nil)
		fs.Fail(memfs.Remove, "taken-1.tmp", syscall.EIO)
		if _, _, err := journal.Open(o.conf); !errors.Is(err, syscall.EIO) {
			t.Fatalf("an unfinished snapshot cannot be removed, and Open returns %v", err)
		}
		if st := o.open().State; st.SnapshotDamaged || len(st.Snapshots) != 1 {
			t.Errorf("with a file that is no snapshot: %+v", st)
		}
		expectSnapshotFiles(t, fs, "0000000000000005.snap", "notes")
		o.close()
		fs.Put("r/snap/0000000000000006.snap", fs.Bytes(snap5))
		if st := o.open().State; !st.SnapshotDamaged || len(st.Snapshots) != 1 {
			t.Errorf("with a snapshot under another op's name: %+v", st)
		}
	})
}

func TestRemoveDamagedSnapshots(t *testing.T) {
	inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
		for op := range vsr.Op(3) {
			o.takeSnapshot(5+op, payloadOf(100))
		}
		o.close()
		fs.Flip(snap5, 0, 1) // Open reads only the newest payload
		fs.Put("r/snap/0000000000000006.snap", []byte("damaged"))
		o.open()
		intact, removed, err := o.j.RemoveDamagedSnapshots()
		if err != nil || removed != 2 || len(intact) != 1 || intact[0].Header.Op != 7 {
			t.Errorf("removed %d, and kept %+v: %v", removed, intact, err)
		}
		const last = "0000000000000007.snap"
		expectSnapshotFiles(t, fs, last)
		synctest.Wait()
		fs.Flip("r/snap/"+last, 0, 1)
		fs.Fail(memfs.Remove, last, syscall.EIO)
		fs.Fail(memfs.Remove, last, syscall.EIO)
		if _, _, err := o.j.RemoveDamagedSnapshots(); !errors.Is(err, syscall.EIO) {
			t.Errorf("a damaged file cannot be removed: %v", err)
		}
	})
}
