package journal_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// FuzzSegment overwrites a part of a valid log. Everything found must be what was
// written, or be reported as damaged.
func FuzzSegment(f *testing.F) {
	s := saveDir(f, 300)
	s.o.open() // after this opening, the boot file also shows that the whole log is durable
	s.o.close()
	seg := s.fs.Bytes(seg0)
	f.Add(uint32(4096), []byte("x"))
	f.Add(uint32(8192), seg[4096:4400])
	f.Add(uint32(4096), seg[8192:8300])
	f.Add(uint32(0), make([]byte, 9000))
	f.Fuzz(func(t *testing.T, off uint32, patch []byte) {
		if int(off)+len(patch) > len(seg) {
			return
		}
		fs := s.fs.Clone()
		fs.Put(seg0, slices.Concat(seg[:off], patch, seg[int(off)+len(patch):]))
		s.check(t, fs)
	})
}

// FuzzLog builds a segment of records and marks (headers of writes) with valid checksums and
// arbitrary content. Open must not panic or hang, and must not return an entry with an invalid
// checksum.
func FuzzLog(f *testing.F) {
	f.Add([]byte{0, 1, 2, 3})
	f.Add(bytes.Repeat([]byte{1, 0, 1, 1, 0, 0, 9, 9}, 30))
	f.Fuzz(func(t *testing.T, program []byte) {
		o, fs := formatted(t)
		fs.Put(seg0, forgeSegment(program, len(segmentOf(t))))
		j, found, err := journal.Open(o.conf)
		if err != nil {
			if !isDamageError(err) {
				t.Fatal(err)
			}
			return
		}
		defer j.Close()
		for _, slot := range found.State.Slots {
			if slot.Checksum != 0 && slot.Sum(seed) != slot.Checksum {
				t.Fatalf("found a header with an invalid checksum: %+v", slot.Header)
			}
		}
		o.j = j
		o.store(newChain().run(3, 100)...)
		o.store(vsr.Write{Kind: vsr.WriteHeal}, vsr.Write{Kind: vsr.WriteTrim, Op: 2})
	})
}

func segmentOf(t *testing.T) []byte {
	o, fs := formatted(t)
	o.open()
	o.close()
	return fs.Bytes(seg0)
}

// forgeSegment interprets the fuzz input as a list of marks and records, and builds a
// segment of them.
func forgeSegment(program []byte, size int) []byte {
	seg := make([]byte, size)
	next := func() uint64 {
		if len(program) == 0 {
			return 0
		}
		x := uint64(program[0])
		program = program[1:]
		if x >= 250 { // the bytes from 250 to 255 represent large numbers
			return 1<<(x-200) - 1
		}
		return x
	}
	own := journal.SeedOf(cluster, group, 7)
	pos := 4096
	for len(program) > 0 && pos+1024 < size {
		kind := next()
		pos += int(kind/2%8) * 64
		var b []byte
		if kind%2 == 0 {
			b = journal.ForgedMark(uint64(pos), next()*64, next(), next(), next()%4, next()%3, uint32(next()), own)
		} else {
			body := make([]byte, next()%200)
			h := vsr.Header{Op: vsr.Op(next()), BodyChecksum: vsr.BodySum(body), View: 1, Size: uint32(len(body)), Kind: vsr.EntryKind(next() % 6)}
			h.Checksum = h.Sum(seed)
			length := uint32(vsrwire.HeaderSize + len(body))
			if next()%8 == 7 {
				length = uint32(next())
			}
			b = journal.ForgedRecord(uint64(pos), next(), uint64(h.Op), next(), uint32(next()%4), uint32(next()), length, &h, body, own)
		}
		copy(seg[pos:], b)
		pos += (len(b) + 63) / 64 * 64
	}
	return seg
}

// FuzzRecordSlots overwrites all or a part of a file that stores its value twice
// (package twin).
func FuzzRecordSlots(f *testing.F) {
	s := saveDir(f, 300)
	names := []string{"r/record", "r/boot", "r/format"}
	for i, name := range names {
		f.Add(uint8(i), uint32(8), []byte{1}, false)
		f.Add(uint8(i), uint32(0), s.fs.Bytes(name)[:200], true)
	}
	f.Fuzz(func(t *testing.T, which uint8, off uint32, patch []byte, all bool) {
		name := names[int(which)%len(names)]
		was := s.fs.Bytes(name)
		fs := s.fs.Clone()
		if all {
			fs.Put(name, patch)
		} else if int(off)+len(patch) <= len(was) {
			copy(was[off:], patch)
			fs.Put(name, was)
		}
		j, found, err := journal.Open(s.o.onDisk(fs).conf)
		if err != nil {
			if !isDamageError(err) && !errors.Is(err, journal.ErrVersion) {
				t.Fatalf("refused with an unspecific error: %v", err)
			}
			return
		}
		defer j.Close()
		if found.State.Record.View != 3 {
			t.Fatalf("the record is of view %s", found.State.Record.View)
		}
		s.checkLog(t, &found)
	})
}

// FuzzSnapshotFile overwrites a snapshot's file. Whatever can be read must be the
// original payload.
func FuzzSnapshotFile(f *testing.F) {
	o, fs := formatted(f)
	o.open()
	payload := payloadOf(100_000)
	o.takeSnapshot(5, payload)
	o.close()
	const name = "r/snap/0000000000000005.snap"
	file := fs.Bytes(name)
	f.Add(uint32(0), []byte{1}, false)
	f.Add(uint32(len(file)-32), binary.LittleEndian.AppendUint32(nil, 0x31504a44), false)
	f.Add(uint32(0), file[len(file)-200:], true)
	f.Fuzz(func(t *testing.T, off uint32, patch []byte, all bool) {
		left := fs.Clone()
		if all {
			left.Put(name, patch)
		} else if int(off)+len(patch) <= len(file) {
			left.Put(name, slices.Concat(file[:off], patch, file[int(off)+len(patch):]))
		}
		j, found, err := journal.Open(o.onDisk(left).conf)
		if err != nil {
			t.Fatal(err)
		}
		defer j.Close()
		if len(found.State.Snapshots) == 0 {
			if !found.State.SnapshotDamaged {
				t.Fatal("the snapshot is missing, but no damage is reported")
			}
			return
		}
		_, r, err := j.OpenSnapshot(5)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		if b, err := io.ReadAll(r); err == nil && !bytes.Equal(b, payload) {
			t.Fatal("the payload differs from the original")
		}
	})
}
