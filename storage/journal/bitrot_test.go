package journal_test

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// savedDir is the directory of a closed journal, with examples of all that a journal
// stores.
type savedDir struct {
	o        *owner
	fs       *memfs.FS
	entries  []vsr.Entry
	snapshot vsr.Snapshot
	payload  []byte
	files    []string
}

func saveDir(t testing.TB, payload int) *savedDir {
	t.Helper()
	s := &savedDir{}
	s.o, s.fs = formatted(t)
	s.o.open()
	c := newChain()
	add := func(ws ...vsr.Write) {
		for i := range ws {
			s.entries = append(s.entries, ws[i].Entry)
		}
		s.o.store(ws...)
	}
	add(c.run(3, 60)...)
	add(c.run(1, 0)...)
	add(c.run(1, 2500)...) // large enough for a buffer of its own
	add(c.run(1, 8000)...)
	add(c.run(1, 8000)...)
	s.o.store(vsr.Write{Kind: vsr.WriteRecord, Record: record(2)})
	c.op -= 2 // the next entries replace two earlier ones
	add(c.run(5, 100)...)
	s.takeSnapshot(c, payload)
	s.o.close()
	s.o.open()
	add(c.run(6, 70)...)
	s.o.store(vsr.Write{Kind: vsr.WriteRecord, Record: record(3)})
	s.o.close()
	s.files = filesOf(t, s.fs)
	return s
}

func (s *savedDir) takeSnapshot(c *chain, size int) {
	s.o.t.Helper()
	s.payload = make([]byte, size)
	for i := range s.payload {
		s.payload[i] = byte(i * i)
	}
	last := s.entries[len(s.entries)-1].Header
	s.snapshot = s.o.takeSnapshotWith(vsr.Snapshot{Header: last, Next: c.first, Members: record(1).Members}, s.payload)
}

// check opens a damaged copy. All entries that Open finds must be as they were written, and
// Open must report all other entries as damaged. check returns whether damage was reported.
func (s *savedDir) check(t testing.TB, fs *memfs.FS) (told bool) {
	t.Helper()
	o := s.o.onDisk(fs)
	o.t = t
	found := o.open()
	defer o.close()
	told = s.checkLog(t, &found) || s.checkSnapshot(t, o, &found.State)
	if v := found.State.Record.View; v != 3 {
		t.Errorf("the record found is of view %d", v)
	}
	for i := range s.entries {
		e := &s.entries[i]
		b, err := o.j.Body(e.Op, e.Checksum)
		if err == nil && !bytes.Equal(b, e.Body) {
			t.Errorf("op %d has another body", e.Op)
		}
		if err != nil && !told {
			t.Errorf("op %d: %v, although no damage was reported", e.Op, err)
		}
	}
	return told
}

// checkLog compares what was found with what was written.
func (s *savedDir) checkLog(t testing.TB, found *journal.Found) (told bool) {
	t.Helper()
	st := &found.State
	i, unknown := 0, map[vsr.Op]int{}
	var missing []vsr.Op
	for _, slot := range st.Slots {
		if slot.Damaged {
			told = true
			unknown[slot.Op]++
			if slot.Checksum != 0 && !slices.ContainsFunc(s.entries, func(e vsr.Entry) bool { return e.Header == slot.Header }) {
				t.Errorf("a damaged slot has a header that was never written: %+v", slot.Header)
			}
			continue
		}
		for i < len(s.entries) && s.entries[i].Header != slot.Header {
			missing = append(missing, s.entries[i].Op)
			i++
		}
		if i == len(s.entries) {
			t.Fatalf("op %d was never written, or not in this order: %v", slot.Op, ops(st))
		}
		i++
	}
	for ; i < len(s.entries); i++ {
		missing = append(missing, s.entries[i].Op)
	}
	for _, op := range missing {
		if unknown[op]--; unknown[op] < 0 && !st.Unplaced {
			t.Errorf("op %d is missing, but no damage is reported: %v", op, ops(st))
		}
	}
	return told || st.Unplaced
}

func (s *savedDir) checkSnapshot(t testing.TB, o *owner, st *vsr.State) (told bool) {
	t.Helper()
	if st.SnapshotDamaged {
		if len(st.Snapshots) != 0 {
			t.Error("the only snapshot is reported as damaged, but a snapshot was found")
		}
		return true
	}
	if len(st.Snapshots) != 1 || st.Snapshots[0].Header != s.snapshot.Header || st.Snapshots[0].Sum != s.snapshot.Sum {
		t.Fatalf("found snapshots %+v", st.Snapshots)
	}
	_, r, err := o.j.OpenSnapshot(s.snapshot.Header.Op)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if b, err := io.ReadAll(r); err != nil || !bytes.Equal(b, s.payload) {
		t.Errorf("the snapshot is %d bytes, %v", len(b), err)
	}
	return false
}

func TestSomeBytesFlipped_extended(t *testing.T) { flipBytes(t, 8) }
func TestEveryByteFlipped_long(t *testing.T)     { flipBytes(t, fewer) }

// flipBytes corrupts single bytes, or one in so many of them. Everything must be as before, or be
// reported as damaged.
func flipBytes(t *testing.T, oneIn int) {
	s := saveDir(t, 300)
	told := map[string]int{}
	flips := 0
	rng := rngOf(1)
	for _, name := range s.files {
		data := s.fs.Bytes(name)
		for off := range data {
			if !shouldFlip(data, off, rng) || rng.IntN(oneIn) > 0 {
				continue
			}
			fs := s.fs.Clone()
			fs.Flip(name, int64(off), byte(1+rng.IntN(255)))
			flips++
			if s.check(t, fs) {
				told[filepath.Ext(name)]++
			}
			if t.Failed() {
				t.Fatalf("byte %d of %s was flipped", off, name)
			}
		}
	}
	t.Logf("%d bytes flipped; told: %v", flips, told)
	if told[".seg"] == 0 || told[".snap"] == 0 {
		t.Error("damage was never reported")
	}
	if told[""] != 0 {
		t.Error("a file with two copies was not repaired")
	}
}

// shouldFlip reports whether to corrupt the byte at off. It selects every byte near a
// header or trailer, which contains "DJ". Of the other bytes it selects a random sample,
// which is smaller where there are only zeros.
func shouldFlip(data []byte, off int, rng *rand.Rand) bool {
	from, to := max(0, off-128), min(len(data), off+128)
	heads := bytes.Contains(data[from:to], []byte("DJ"))
	for _, b := range data[from:to] {
		if b != 0 {
			return heads || rng.IntN(16) == 0
		}
	}
	return rng.IntN(512) == 0
}

// TestManyBytesFlipped_extended corrupts random bytes, sectors and blocks.
func TestManyBytesFlipped_extended(t *testing.T) {
	s := saveDir(t, 70<<10)
	s.o.open() // after this opening, the boot file also shows that the whole log is durable
	s.o.close()
	rng := rngOf(2)
	told, refused := 0, 0
	for round := range 400 / fewer {
		fs := s.fs.Clone()
		for range 1 + rng.IntN(8) {
			name := s.files[rng.IntN(len(s.files))]
			if !strings.HasSuffix(name, ".seg") && rng.IntN(4) > 0 {
				continue
			}
			corrupt(fs, name, rng)
		}
		if !s.canOpen(t, fs) {
			refused++
			continue
		}
		if s.check(t, fs) {
			told++
		}
		if t.Failed() {
			t.Fatalf("round %d", round)
		}
	}
	t.Logf("%d reported, %d refused with a specific error", told, refused)
	if told == 0 || refused == 0 && fewer == 1 {
		t.Error("one of these never occurred, so the test does not cover it")
	}
}

// corrupt changes a byte, a sector, a block or more of a file.
func corrupt(fs *memfs.FS, name string, rng *rand.Rand) {
	size := len(fs.Bytes(name))
	if size == 0 {
		return
	}
	n := []int{1, 1, 16, 512, 4096, 12 << 10}[rng.IntN(6)]
	off := rng.IntN(size)
	if n >= 512 {
		off = off / 512 * 512
	}
	zero := rng.IntN(2) == 0
	was := fs.Bytes(name)
	masks := make([]byte, min(size, off+n)-off)
	for i := range masks {
		masks[i] = byte(1 + rng.IntN(255))
		if zero && n > 1 {
			masks[i] = was[off+i]
		}
	}
	fs.FlipAll(name, int64(off), masks)
}

// canOpen reports whether the directory can be opened. If not, the error must name the
// damage.
func (s *savedDir) canOpen(t testing.TB, fs *memfs.FS) bool {
	t.Helper()
	o := s.o.onDisk(fs)
	j, _, err := journal.Open(o.conf)
	if err != nil {
		if !isDamageError(err) {
			t.Fatalf("refused with an unspecific error: %v", err)
		}
		return false
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	return true
}

func isDamageError(err error) bool {
	return errors.Is(err, journal.ErrFormatDamaged) || errors.Is(err, journal.ErrBootDamaged) || errors.Is(err, journal.ErrRecordDamaged)
}
