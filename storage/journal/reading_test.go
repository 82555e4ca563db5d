package journal_test

import (
	"bytes"
	"errors"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

func withoutBodies(ws ...vsr.Write) (es []vsr.Entry) {
	for _, w := range ws {
		es = append(es, vsr.Entry{Header: w.Entry.Header})
	}
	return es
}

func TestQueuedEntriesCanBeRead(t *testing.T) {
	inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
		goOn := make(chan struct{})
		defer close(goOn)
		fs.Hang(goOn)
		c := newChain()
		ws := []vsr.Write{c.write(1, []byte("being written")), newChain().write(2, []byte("the same op")), c.write(1, nil)}
		for _, w := range ws {
			o.append(w)
			synctest.Wait()
		}
		for _, w := range ws {
			if b, err := o.j.Body(w.Entry.Op, w.Entry.Checksum); err != nil || b == nil || !bytes.Equal(b, w.Entry.Body) {
				t.Errorf("read %#v, expected %q: %v", b, w.Entry.Body, err)
			}
		}
		if _, err := o.j.Body(3, ws[0].Entry.Checksum); !errors.Is(err, journal.ErrGone) {
			t.Errorf("another op: %v", err)
		}
	})
}

func TestWhichEntriesShareADiskRead(t *testing.T) {
	o, _ := formatted(t)
	o.conf.SegmentBytes = 2 << 20
	o.open()
	defer o.close()
	c := newChain()
	ws := c.run(300, 8000) // 258 fit into the first segment
	o.store(ws...)
	complete := withoutBodies(ws[0], ws[1])
	complete[1].Body = ws[1].Entry.Body
	for _, x := range []struct {
		name string
		es   []vsr.Entry
		want int
	}{
		{"neighbours", withoutBodies(ws[0], ws[1], ws[3]), 3},
		{"1 MiB at most", withoutBodies(ws...), 129},
		{"far apart", withoutBodies(ws[0], ws[20]), 1},
		{"backwards", withoutBodies(ws[1], ws[0]), 1},
		{"two segments", withoutBodies(ws[255:260]...), 2},
		{"missing", withoutBodies(ws[0], c.write(1, []byte{1})), 1},
		{"complete", complete, 1},
	} {
		if n, err := o.j.FillRun(x.es); n != x.want || err != nil {
			t.Errorf("%s: read %d entries, expected %d: %v", x.name, n, x.want, err)
		}
	}
	if n := o.j.Stats().Damaged; n != 0 {
		t.Errorf("%d records count as damaged", n)
	}
}

// The damage happens after Open has verified the log.
func TestReadVerifiesTheWholeRecord(t *testing.T) {
	for off := range int64(prefixSize + headerSize + 10) {
		w := write(t, 10, 1).locate()
		w.flip(0, off)
		if _, err := w.o.j.Body(1, w.ws[0].Entry.Checksum); !errors.Is(err, journal.ErrDamaged) {
			t.Errorf("byte %d: %v", off, err)
		}
		w.o.close()
	}
}

func TestDamagedRecordIsReadFromItsOtherCopy(t *testing.T) {
	inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
		ws := newChain().run(1, 100)
		o.store(ws...)
		o.store(ws...) // a repair
		hasFailed := false
		fs.Hook(func(op memfs.Op) error {
			if op.Kind != memfs.Read || hasFailed {
				return nil
			}
			hasFailed = true
			return syscall.EIO
		})
		es := withoutBodies(ws...)
		if n, err := o.j.FillRun(es); n != 1 || err != nil || !bytes.Equal(es[0].Body, ws[0].Entry.Body) || !hasFailed {
			t.Errorf("read %d entries, with the body %q: %v", n, es[0].Body, err)
		}
	})
}

// A disk that loses a write can leave an entry of an earlier view at the same place.
func TestReadRefusesAnotherIntactEntry(t *testing.T) {
	w := write(t, 10, 1).locate()
	defer w.o.close()
	e := w.ws[0].Entry
	other := newChain().next(2, e.Body)
	masks := vsrwire.AppendHeader(nil, &e.Header)
	for i, b := range vsrwire.AppendHeader(nil, &other.Header) {
		masks[i] ^= b
	}
	w.fs.FlipAll(seg0, w.at[0]+prefixSize, masks)
	if _, err := w.o.j.Body(1, e.Checksum); !errors.Is(err, journal.ErrDamaged) {
		t.Errorf("the read returns %v", err)
	}
}

func TestEntryThatIsTrimmedDuringItsReadIsNotDamaged(t *testing.T) {
	inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
		ws := newChain().run(20, 3000)
		o.store(ws...)
		fs.Hook(func(op memfs.Op) error {
			if op.Kind != memfs.Read {
				return nil
			}
			o.store(vsr.Write{Kind: vsr.WriteTrim, Op: 20})
			return syscall.EIO
		})
		if _, err := o.j.Body(1, ws[0].Entry.Checksum); !errors.Is(err, journal.ErrGone) || o.j.Stats().Damaged != 0 {
			t.Errorf("%d records count as damaged: %v", o.j.Stats().Damaged, err)
		}
	})
}

func TestSpan(t *testing.T) {
	w := write(t, 128, 2, 1)
	defer w.o.close()
	w.o.store(w.ws[0]) // a repair
	const one = prefixSize + headerSize + 128
	var got []int64
	for _, x := range [][2]vsr.Op{{2, 2}, {2, 3}, {1, 2}, {3, 9}, {9, 10}, {2, 1}} {
		got = append(got, w.o.j.Span(x[0], x[1]))
	}
	if want := []int64{one, blockSize, 2 * one, blockSize + one, 0, 0}; !slices.Equal(got, want) {
		t.Errorf("got %v, expected %v", got, want)
	}
}
