// Package resultlog keeps what a durable state machine has returned since the last snapshot. After a restart, that
// machine does not execute its stored commands again, but the replica needs some of their results.
//
// It is a cache, and its contents are never synced. A record may be missing after a crash, but is never wrong. The
// replica then loads its snapshot, and executes the log again.
package resultlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/storage"
)

// segmentBytes is the size at which a new file begins.
const segmentBytes = 4 << 20

// An Entry identifies an entry of the group's log. A recovery can give its position to another, but not its time.
type Entry struct {
	Position engine.Position
	Time     int64
}

// A Log is a directory of segments. Each is named after its first position, and replaces what earlier ones have from
// there on. A segment is a series of records, whose integers are little-endian:
//
//	8 bytes   position
//	8 bytes   time
//	          the data, after its length as an uvarint
//	4 bytes   CRC-32 of the above
//
// It is not safe for concurrent use.
type Log struct {
	fs       storage.FS
	dir      string
	segments []engine.Position // ascending

	file        *storage.Stream // the last segment, if this Log has begun it
	written     int             // to that file
	writtenTo   engine.Position
	pending     []byte
	first, last engine.Position // of the pending records

	loadedFrom engine.Position // the segment in "loaded"
	loaded     map[Entry][]byte
}

// Open finds the segments in a directory, which is created only for the first record.
func Open(fsys storage.FS, dir string) *Log {
	l := &Log{fs: fsys, dir: dir}
	names, _ := fsys.ReadDir(dir) // their records are missing then
	for _, name := range names {
		if first, err := strconv.ParseUint(name, 10, 64); err == nil {
			l.segments = append(l.segments, engine.Position(first))
		}
	}
	return l
}

func (l *Log) path(first engine.Position) string {
	return filepath.Join(l.dir, fmt.Sprintf("%020d", first))
}

// Add buffers a record. Between two calls of Flush, the positions must rise.
func (l *Log) Add(e Entry, data []byte) {
	start := len(l.pending)
	if start == 0 {
		l.first = e.Position
	}
	b := binary.LittleEndian.AppendUint64(l.pending, uint64(e.Position))
	b = codec.AppendBytes(binary.LittleEndian.AppendUint64(b, uint64(e.Time)), data)
	l.pending, l.last = binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(b[start:])), e.Position
}

// Flush writes the buffered records, and returns their size. After an error they are missing.
func (l *Log) Flush() (int, error) {
	records := l.pending
	if len(records) == 0 {
		return 0, nil
	}
	l.pending, l.loaded = nil, nil
	if l.file == nil || l.written >= segmentBytes || l.first <= l.writtenTo {
		if err := l.beginSegment(l.first); err != nil {
			return 0, err
		}
	}
	n, err := l.file.Write(records)
	l.written, l.writtenTo = l.written+n, l.last
	if err != nil {
		l.Close() // nothing can be read behind a torn record
	}
	return n, err
}

func (l *Log) beginSegment(first engine.Position) (err error) {
	if err = errors.Join(l.removeFrom(first), l.fs.MkdirAll(l.dir)); err != nil {
		return err
	}
	if l.file, err = storage.Create(l.fs, l.path(first)); err == nil {
		l.segments, l.written = append(l.segments, first), 0
	}
	return err
}

// removeFrom removes the segments that begin at a position or later.
func (l *Log) removeFrom(at engine.Position) error {
	l.Close()
	keep, _ := slices.BinarySearch(l.segments, at)
	if keep == len(l.segments) {
		return nil
	}
	for _, first := range l.segments[keep:] {
		if err := l.fs.Remove(l.path(first)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	l.segments = l.segments[:keep]
	return l.fs.SyncDir(l.dir)
}

// Clear removes all records durably.
func (l *Log) Clear() error { return l.removeFrom(0) }

// Prune removes the segments that a snapshot at a position has made useless.
func (l *Log) Prune(snapshot engine.Position) {
	for len(l.segments) > 1 && l.segments[1] <= snapshot {
		_ = l.fs.Remove(l.path(l.segments[0])) // or else the next Log finds it again
		l.segments = l.segments[1:]
	}
}

// RemoveThrough durably removes the segments that begin at a position or before, also those that Prune has failed to
// remove. The log must have been closed at that position, and a snapshot must cover it.
func (l *Log) RemoveThrough(at engine.Position) error {
	l.Close()
	l.segments = slices.DeleteFunc(l.segments, func(first engine.Position) bool { return first <= at })
	names, err := l.fs.ReadDir(l.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		if first, notOurs := strconv.ParseUint(name, 10, 64); notOurs == nil && engine.Position(first) <= at {
			err = errors.Join(err, l.fs.Remove(filepath.Join(l.dir, name)))
		}
	}
	return errors.Join(err, l.fs.SyncDir(l.dir))
}

// Find returns the data of a record that was flushed. It is fast for rising positions.
func (l *Log) Find(e Entry) ([]byte, bool) {
	after, _ := slices.BinarySearch(l.segments, e.Position+1)
	if after == 0 {
		return nil, false
	}
	if first := l.segments[after-1]; l.loaded == nil || l.loadedFrom != first {
		b, _ := storage.ReadFile(l.fs, l.path(first)) // its records are missing then
		l.loadedFrom, l.loaded = first, parse(b)
	}
	data, ok := l.loaded[e]
	return data, ok
}

// parse returns the records before the first damaged one.
func parse(b []byte) map[Entry][]byte {
	records := map[Entry][]byte{}
	for {
		d := codec.Decoder{Rest: b}
		e, data := Entry{engine.Position(d.Uint64()), int64(d.Uint64())}, d.Bytes()
		sum := crc32.ChecksumIEEE(b[:len(b)-len(d.Rest)])
		if stored := d.Take(4); d.Bad || binary.LittleEndian.Uint32(stored) != sum {
			return records
		}
		records[e], b = data, d.Rest
	}
}

// Close releases the file and the memory. The Log can still be used.
func (l *Log) Close() {
	if l.file != nil {
		_ = l.file.Close()
	}
	l.file, l.loaded = nil, nil
}
