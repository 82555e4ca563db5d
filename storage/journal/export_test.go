package journal

import (
	"time"

	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// SmallSegments sets the largest body of a membership change. A segment must have room for such a
// body, so a small limit allows small segments.
func SmallSegments(bytes int) { memberBytesMax = bytes }

// FillSmallSegments makes the journal fill even small segments with zeros in advance, with short
// pauses between the parts (fill.go).
func FillSmallSegments() { fillFrom, fillEvery = 0, 100*time.Microsecond }

// RereadAtOnce removes the pauses between the attempts to read the end of a log.
func RereadAtOnce() { clear(rereadAfter) }

// Reserving returns a disk that can reserve space without writing to it, as [OS] does on Linux.
func Reserving(fs FS) FS { return reservingFS{fs} }

type reservingFS struct{ FS }

func (r reservingFS) OpenFile(name string, flag int) (File, error) {
	f, err := r.FS.OpenFile(name, flag)
	if err != nil {
		return nil, err
	}
	return reservingFile{f}, nil
}

type reservingFile struct{ File }

func (f reservingFile) Reserve(n int64) error { return f.Preallocate(n) }

func (f reservingFile) WriteZeros(off, n int64) error {
	_, err := f.WriteAt(make([]byte, n), off)
	return err
}

// ForgedMark and ForgedRecord return marks and records with arbitrary content and valid
// checksums.
func ForgedMark(pos, synced, seq, op, boot, record uint64, run uint32, seed uint64) []byte {
	return appendMark(nil, &mark{pos: pos, synced: synced, before: tail{seq, vsr.Op(op), run}, boot: boot, record: record}, seed)
}

func ForgedRecord(pos, seq, op, before uint64, boot, run, length uint32, h *vsr.Header, body []byte, seed uint64) []byte {
	b := appendPrefix(nil, &prefix{pos: pos, length: length, op: vsr.Op(op), boot: boot, before: tail{seq, vsr.Op(before), run}}, seed)
	return append(vsrwire.AppendHeader(b, h), body...)
}

// SeedOf is the seed of a replica's own checksums.
var SeedOf = seedOf
