package journal_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// seg0 is the name of the log's first segment.
const seg0 = "r/log/0000000000000000.seg"

// Sizes in the disk format; see docs/internals/vsr-formats.md.
const (
	blockSize  = 4096
	markSize   = 64
	prefixSize = 56
	headerSize = 72
)

// writtenLog is a small log on a disk, with the offsets of the records in seg0.
type writtenLog struct {
	o     *owner
	fs    *memfs.FS
	ws    []vsr.Write
	at    []int64 // offsets of the records
	marks []int64
}

// write stores batches with the given numbers of entries, and leaves the journal open.
func write(t *testing.T, size int, batches ...int) *writtenLog {
	t.Helper()
	w := &writtenLog{}
	w.o, w.fs = formatted(t)
	w.o.open()
	c := newChain()
	for _, n := range batches {
		ws := c.run(n, size)
		w.o.store(ws...)
		w.ws = append(w.ws, ws...)
	}
	return w
}

// locate finds the records and marks by their magic numbers.
func (w *writtenLog) locate() *writtenLog {
	b := w.fs.Bytes(seg0)
	w.at, w.marks = nil, nil
	for off := blockSize; off+markSize <= len(b); off += 64 {
		switch binary.LittleEndian.Uint32(b[off:]) {
		case 0x31524a44:
			w.at = append(w.at, int64(off))
		case 0x314d4a44:
			w.marks = append(w.marks, int64(off))
		}
	}
	return w
}

// killed switches to the disk as a killed process leaves it: without a final mark.
func (w *writtenLog) killed(t *testing.T) *writtenLog {
	t.Helper()
	left := w.fs.Clone()
	w.o.close()
	w.fs, w.o = left, w.o.onDisk(left)
	return w.locate()
}

func (w *writtenLog) closed() *writtenLog {
	w.o.close()
	return w.locate()
}

// flip corrupts one byte of record i.
func (w *writtenLog) flip(i int, off int64) { w.fs.Flip(seg0, w.at[i]+off, 1) }

// Offsets of damage within a record.
const (
	inPrefix = 20
	inHeader = prefixSize + 20
	inBody   = prefixSize + headerSize + 5
)

func TestClasses(t *testing.T) {
	type rot struct {
		record int
		where  int64
	}
	for _, x := range []struct {
		name     string
		batches  []int
		killed   bool
		rot      []rot
		marks    []int
		want     []int // in the form that the function ops returns
		unplaced bool
		torn     bool
	}{
		{name: "body attested", batches: []int{2, 2, 2}, rot: []rot{{3, inBody}}, want: []int{1, 2, 3, -4, 5, 6}},
		{name: "header attested", batches: []int{2, 2, 2}, rot: []rot{{3, inHeader}}, want: []int{1, 2, 3, -1004, 5, 6}},
		{name: "prefix attested", batches: []int{2, 2, 2}, rot: []rot{{3, inPrefix}}, want: []int{1, 2, 3, -1004, 5, 6}},
		{name: "prefix of the first", batches: []int{2, 2}, rot: []rot{{0, inPrefix}}, want: []int{-1001, 2, 3, 4}},
		{name: "prefixes of a run", batches: []int{6, 1}, rot: []rot{{1, inPrefix}, {2, inPrefix}, {3, inPrefix}}, want: []int{1, -1002, -1003, -1004, 5, 6, 7}},
		{name: "prefix of the last, attested by the final mark", batches: []int{2, 2}, rot: []rot{{3, inPrefix}}, want: []int{1, 2, 3, -1004}},
		{name: "body of the last, attested by the final mark", batches: []int{2, 2}, rot: []rot{{3, inBody}}, want: []int{1, 2, 3, -4}},
		{name: "last write torn", batches: []int{2, 3}, killed: true, rot: []rot{{3, inBody}}, want: []int{1, 2, 3}, torn: true},
		{name: "last write torn in its header", batches: []int{2, 3}, killed: true, rot: []rot{{3, inHeader}}, want: []int{1, 2, 3}, torn: true},
		{name: "last write torn in its prefix", batches: []int{2, 3}, killed: true, rot: []rot{{3, inPrefix}}, want: []int{1, 2, 3}, torn: true},
		{name: "last write torn at its mark", batches: []int{2, 3}, killed: true, marks: []int{1}, want: []int{1, 2}, torn: true},
		{name: "last write complete", batches: []int{2, 3}, killed: true, want: []int{1, 2, 3, 4, 5}},
		{name: "before a torn write, attested by its mark", batches: []int{2, 3}, killed: true, rot: []rot{{1, inBody}, {4, inBody}}, want: []int{1, -2, 3, 4}, torn: false},
		{name: "a mark in the middle is redundant", batches: []int{2, 2, 2}, marks: []int{1}, want: []int{1, 2, 3, 4, 5, 6}},
		{name: "a whole write lost", batches: []int{2, 2, 2}, marks: []int{1}, rot: []rot{{2, inPrefix}, {3, inPrefix}}, want: []int{1, 2, -1003, -1004, 5, 6}},
		{name: "everything except the final mark", batches: []int{2, 1}, marks: []int{0, 1}, rot: []rot{{0, inPrefix}, {1, inPrefix}, {2, inPrefix}}, want: []int{-1001, -1002, -1003}},
	} {
		t.Run(x.name, func(t *testing.T) {
			w := write(t, 100, x.batches...)
			if x.killed {
				w.killed(t)
			} else {
				w.closed()
			}
			for _, r := range x.rot {
				w.flip(r.record, r.where)
			}
			for _, m := range x.marks {
				w.fs.Flip(seg0, w.marks[m]+10, 1)
			}
			for range 2 { // the second opening finds the same
				found := w.o.open()
				if got := ops(&found.State); !slices.Equal(got, x.want) || found.State.Unplaced != x.unplaced {
					t.Errorf("found %v, unplaced %t; want %v, %t", got, found.State.Unplaced, x.want, x.unplaced)
				}
				if x.torn && found.Boot == 2 && found.Report.Torn == 0 {
					t.Errorf("no record was reported as torn: %+v", found.Report)
				}
				w.o.close()
			}
		})
	}
}

// TestUnplaced: the log ends with ops 7, 4 and 10, in this order, and the prefixes of
// ops 7 and 4 are damaged. The intact prefix of op 10 shows that op 4 came before it,
// but not what came before op 4. So the damage to op 7 is unplaced: its op is unknown.
func TestUnplaced(t *testing.T) {
	w := write(t, 100, 2)
	c := &chain{op: 6, parent: 9, first: 9}
	one := c.run(1, 100) // op 7
	c.op = 3
	two := c.run(1, 100) // op 4
	c.op = 9
	three := c.run(1, 100) // op 10
	w.o.store(slices.Concat(one, two, three)...)
	w.closed()
	w.flip(2, inPrefix)
	w.flip(3, inPrefix)
	found := w.o.open()
	defer w.o.close()
	if got := ops(&found.State); !slices.Equal(got, []int{1, 2, -1004, 10}) || !found.State.Unplaced {
		t.Errorf("found %v, unplaced %t", got, found.State.Unplaced)
	}
}

// TestDroppedStaysDropped: records that the owner has given up never reappear. This holds even if
// a later write ends exactly where a dropped record begins, or if the disk can read the
// dropped blocks again.
func TestDroppedStaysDropped(t *testing.T) {
	w := write(t, 100, 1, 6).killed(t)
	w.fs.Unreadable(seg0, w.at[2], 1) // the block with the whole last write, ops 2 to 7, cannot be read
	want := []int{1}
	found := w.o.open()
	if got := ops(&found.State); !slices.Equal(got, want) {
		t.Fatalf("found %v", got)
	}
	w.o.store(vsr.Write{Kind: vsr.WriteHeal})
	w.fs.Readable()
	for range 3 {
		w.o.close()
		found = w.o.open()
		if got := ops(&found.State); !slices.Equal(got, want) || found.State.Unplaced {
			t.Fatalf("found %v, unplaced %t: dropped records reappeared", got, found.State.Unplaced)
		}
	}
	c := &chain{op: 1, parent: w.ws[0].Entry.Checksum, first: 2}
	for n := range 6 { // each write ends where a dropped record begins
		w.o.store(c.run(1, 100)...)
		want = append(want, n+2)
		w.killed(t)
		found = w.o.open()
		if got := ops(&found.State); !slices.Equal(got, want) {
			t.Fatalf("found %v, want %v", got, want)
		}
		if last := found.State.Slots[len(found.State.Slots)-1].Header; last.Checksum != c.parent {
			t.Fatalf("another entry for op %d reappeared", last.Op)
		}
	}
	w.o.close()
}

// TestHealForgetsReportedDamage: after a vsr.WriteHeal, the journal forgets only the damage
// that the protocol core knows of. It never uses the forgotten records again.
func TestHealForgetsReportedDamage(t *testing.T) {
	w := write(t, 100, 3, 3).closed()
	w.flip(1, inBody)
	w.flip(2, inPrefix)
	found := w.o.open()
	if got := ops(&found.State); !slices.Equal(got, []int{1, -2, -1003, 4, 5, 6}) {
		t.Fatalf("found %v", got)
	}
	w.flip(3, inBody) // after the opening: not yet noticed
	w.flip(4, inBody) // noticed by Body below, but not reported to the core
	if _, err := w.o.j.Body(5, w.ws[4].Entry.Checksum); !errors.Is(err, journal.ErrDamaged) {
		t.Fatalf("a damaged body reads %v", err)
	}
	w.flip(5, inBody) // reported to the core below
	es := []vsr.Entry{{Header: w.ws[0].Entry.Header}, {Header: w.ws[5].Entry.Header}}
	if n, err := w.o.j.Fill(es); n != 1 || !errors.Is(err, journal.ErrDamaged) || !bytes.Equal(es[0].Body, w.ws[0].Entry.Body) {
		t.Fatalf("filled %d: %v", n, err)
	}
	w.o.j.Told(6, w.ws[5].Entry.Checksum)
	w.o.store(w.ws[1], vsr.Write{Kind: vsr.WriteHeal})
	w.o.close()
	w.flip(1, inBody) // the second flip restores the record
	for range 2 {
		found = w.o.open()
		if got := ops(&found.State); !slices.Equal(got, []int{1, -4, -5, 2}) || found.Report.Healed != 3 {
			t.Fatalf("found %v, report %+v", got, found.Report)
		}
		w.o.close()
	}
	found = w.o.open()
	if b, err := w.o.j.Body(2, w.ws[1].Entry.Checksum); err != nil || !bytes.Equal(b, w.ws[1].Entry.Body) {
		t.Errorf("the entry that was written again: %v", err)
	}
	w.o.store(vsr.Write{Kind: vsr.WriteHeal})
	w.o.close()
	found = w.o.open()
	defer w.o.close()
	if got := ops(&found.State); !slices.Equal(got, []int{1, 2}) || w.o.j.Stats().Damaged != 0 {
		t.Errorf("found %v, %+v", got, w.o.j.Stats())
	}
}

// TestHealKeepsLaterDamage: a vsr.WriteHeal does not make the journal forget damage that is
// found while this write waits in the queue.
func TestHealKeepsLaterDamage(t *testing.T) {
	w := write(t, 100, 3, 3)
	w.locate()
	gate := make(chan struct{})
	w.fs.Hang(gate)
	w.o.append(w.ws[0])                                // keeps the writer busy
	heal := w.o.append(vsr.Write{Kind: vsr.WriteHeal}) // waits in the queue
	w.flip(3, inBody)
	if _, err := w.o.j.Body(4, w.ws[3].Entry.Checksum); !errors.Is(err, journal.ErrDamaged) {
		t.Fatal(err)
	}
	w.o.j.Told(4, w.ws[3].Entry.Checksum)
	close(gate)
	w.o.until("the heal is durable", func() bool { return w.o.durable >= heal })
	w.o.close()
	found := w.o.open()
	defer w.o.close()
	if got := ops(&found.State); !slices.Equal(got, []int{1, 2, 3, -4, 5, 6, 1}) {
		t.Errorf("found %v", got)
	}
}

// TestReadErrors: read errors during an opening count as damage to the records in the
// unreadable blocks.
func TestReadErrors(t *testing.T) {
	w := write(t, 100, 3, 3, 3).closed()
	w.fs.Unreadable(seg0, w.at[4], 1)
	found := w.o.open()
	if got := ops(&found.State); !slices.Equal(got, []int{1, 2, 3, -1004, -1005, -1006, 7, 8, 9}) || found.Report.Unreadable != 1 {
		t.Errorf("found %v, report %+v", got, found.Report)
	}
	w.o.close()
}

// TestOlderCopy: if an entry was written twice, the intact record is read.
func TestOlderCopy(t *testing.T) {
	w := write(t, 100, 3)
	w.o.store(w.ws[1])
	w.locate()
	w.flip(3, inBody)
	b, err := w.o.j.Body(2, w.ws[1].Entry.Checksum)
	if err != nil || !bytes.Equal(b, w.ws[1].Entry.Body) {
		t.Errorf("read %d bytes: %v", len(b), err)
	}
	w.flip(1, inBody)
	w.o.close()
	found := w.o.open()
	defer w.o.close()
	if got := ops(&found.State); !slices.Equal(got, []int{1, -2, 3, -2}) {
		t.Errorf("found %v", got)
	}
}

// TestLostSegments: missing segment files are reported as damage, if a mark shows that
// their records were durable.
func TestLostSegments(t *testing.T) {
	o, fs := formatted(t)
	o.open()
	c := newChain()
	ws := c.run(30, 3000)
	for i := range ws {
		o.store(ws[i])
	}
	o.close()
	names, _ := fs.ReadDir("r/log")
	for _, at := range []int{0, 1, 2} {
		left := fs.Clone()
		if err := left.Remove("r/log/" + names[at]); err != nil {
			t.Fatal(err)
		}
		n := o.onDisk(left)
		found := n.open()
		lost := 0
		for i, op := range ops(&found.State) {
			if op != i+1 && op != -1000-(i+1) {
				t.Fatalf("without file %d: found %v", at, ops(&found.State))
			}
			if op < 0 {
				lost++
			}
		}
		if len(found.State.Slots) != 30 || lost == 0 {
			t.Errorf("without file %d: found %v", at, ops(&found.State))
		}
		n.close()
	}
}

// TestCutAttests: records that Open has found count as durable from then on, even without a
// later mark.
func TestCutAttests(t *testing.T) {
	w := write(t, 100, 2, 3).killed(t)
	for range 2 {
		if found := w.o.open(); !slices.Equal(ops(&found.State), []int{1, 2, 3, 4, 5}) {
			t.Fatalf("found %v", ops(&found.State))
		}
		w.o.close()
	}
	w.flip(3, inBody)
	w.flip(4, inPrefix)
	found := w.o.open()
	defer w.o.close()
	if got := ops(&found.State); !slices.Equal(got, []int{1, 2, 3, -4, -1005}) {
		t.Errorf("found %v: records from an earlier opening were treated as torn", got)
	}
}

// TestWitness: if files of the log are missing, cut short or replaced by older copies, the
// witness shows which records are lost. The witness is a mark that is stored outside the
// log's files and shows where the log ended.
func TestWitness(t *testing.T) {
	for _, harm := range []string{"cut", "old", "gone"} {
		t.Run(harm, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o, fs := formatted(t)
				o.open()
				c := newChain()
				o.store(c.run(2, 100)...)
				time.Sleep(time.Second)
				o.close()
				o.open()
				name := "r/log/0000000000000000.seg"
				old := fs.Bytes(name)
				o.store(c.run(2, 100)...)
				time.Sleep(time.Second)
				w := (&writtenLog{o: o, fs: fs}).killed(t)
				switch harm {
				case "cut":
					w.fs.Put(name, w.fs.Bytes(name)[:8192])
				case "old":
					w.fs.Put(name, old)
				case "gone":
					if err := w.fs.Remove(name); err != nil {
						t.Fatal(err)
					}
				}
				found := w.o.open()
				defer w.o.close()
				lost := 0
				for _, s := range found.State.Slots {
					if s.Damaged {
						lost++
					}
				}
				if want := map[string]int{"cut": 2, "old": 2, "gone": 4}[harm]; lost != want {
					t.Errorf("%d entries are reported as lost, want %d: %v", lost, want, ops(&found.State))
				}
			})
		})
	}
}

// A later write proves what these blocks held, so the replica can fetch it.
func TestUnreadableBlocksBeforeTheEndAreDamage(t *testing.T) {
	w := write(t, 100, 1, 1, 1, 1).killed(t)
	w.fs.Unreadable(seg0, w.at[1]/blockBytes*blockBytes, 2*blockBytes)
	found := w.o.open()
	if got := ops(&found.State); !slices.Equal(got, []int{1, -1002, -1003, 4}) {
		t.Errorf("found %v", got)
	}
	w.o.close()
}
