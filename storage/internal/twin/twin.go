// Package twin stores a small value in two copies in one file, so that it survives a power cut during a write, and
// damage to one copy. The file's size never changes, so a full disk does not prevent a write.
package twin

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cespare/xxhash/v2"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/internal/optional"
)

var le = binary.LittleEndian

const (
	magic = 0x31544a44 // "DJT1"
	// HeadSize is the number of bytes of a copy that come before the value.
	HeadSize = 32
)

// Kind says what a file holds.
type Kind uint32

// The kinds of values.
const (
	JournalFormat Kind = iota + 1
	JournalBoot
	JournalRecord
	SharedLogHead
)

// Layout describes a file. A file verifies only with the layout that it was created with.
type Layout struct {
	Slot int64 // size of one copy
	Kind Kind
	Seed uint64 // of the checksum
}

// File is an open file. A write replaces one copy, syncs, replaces the other and syncs again. At any moment at least one
// copy is therefore intact. A value counts as durable when both copies have been synced.
type File struct {
	Raw    storage.File
	Number uint64 // version of the value: each write increments it

	layout  Layout
	badCopy int64 // the copy that is damaged or outdated; negative: none
	buf     []byte
}

// Copy is the content of one copy.
type Copy struct {
	Number  uint64
	Payload []byte
	Err     error // nil if the copy is intact
}

// ErrUnreadable matches the error of Open if the disk has failed to read a copy. Unlike other damage, that may pass.
var ErrUnreadable = errors.New("it cannot be read")

// Create creates the file with its first value. The caller syncs the file, and makes its name durable.
func Create(fsys storage.Files, name string, layout Layout, payload []byte) (*File, error) {
	f, err := fsys.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return nil, err
	}
	t := &File{Raw: f, Number: 1, layout: layout, badCopy: -1}
	if err := t.create(payload); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return t, nil
}

func (t *File) create(payload []byte) error {
	if _, err := optional.Reserve(t.Raw, 2*t.layout.Slot); err != nil {
		return err
	}
	if err := t.encode(payload); err != nil {
		return err
	}
	for i := range int64(2) {
		if _, err := t.Raw.WriteAt(t.buf, i*t.layout.Slot); err != nil {
			return err
		}
	}
	return nil
}

// Write replaces the value. It may be called again after an error, because it begins with the copy that the error has hit.
func (t *File) Write(payload []byte) error {
	t.Number++
	if err := t.encode(payload); err != nil {
		return err
	}
	first := max(t.badCopy, 0)
	if err := t.writeCopy(first); err != nil {
		return err
	}
	return t.writeCopy(1 - first)
}

// Repair writes the damaged or outdated copy again.
func (t *File) Repair(payload []byte) error {
	if t.badCopy < 0 {
		return nil
	}
	if err := t.encode(payload); err != nil {
		return err
	}
	return t.writeCopy(t.badCopy)
}

// Close closes the file.
func (t *File) Close() error { return t.Raw.Close() }

func (t *File) encode(payload []byte) error {
	if int64(len(payload)) > t.layout.Slot-HeadSize {
		return fmt.Errorf("%d bytes do not fit into a copy of %d", len(payload), t.layout.Slot)
	}
	b := le.AppendUint32(t.buf[:0], magic)
	b = le.AppendUint32(b, uint32(t.layout.Kind))
	b = le.AppendUint64(b, t.Number)
	b = le.AppendUint64(b, uint64(len(payload)))
	b = le.AppendUint64(b, 0)
	b = append(b, payload...)
	le.PutUint64(b[24:], checksum(t.layout.Seed, b))
	t.buf = b
	return nil
}

// checksum covers all bytes of a copy except its own.
func checksum(seed uint64, b []byte) uint64 {
	return (xxhash.Sum64(b[:24])^seed)*31 ^ xxhash.Sum64(b[HeadSize:])
}

func (t *File) writeCopy(i int64) error {
	t.badCopy = i
	if _, err := t.Raw.WriteAt(t.buf, i*t.layout.Slot); err != nil {
		return err
	}
	if err := t.Raw.Sync(); err != nil {
		return err
	}
	t.badCopy = -1
	return nil
}

// Read reads both copies, and returns the index of the newest intact one; -1 if both are damaged.
func Read(f io.ReaderAt, layout Layout) (copies [2]Copy, newest int) {
	newest = -1
	for i := range copies {
		c := &copies[i]
		*c = readCopy(f, int64(i)*layout.Slot, layout)
		if c.Err == nil && (newest < 0 || c.Number > copies[newest].Number) {
			newest = i
		}
	}
	return copies, newest
}

func readCopy(f io.ReaderAt, off int64, layout Layout) Copy {
	head := make([]byte, HeadSize)
	if _, err := f.ReadAt(head, off); errors.Is(err, io.EOF) {
		return Copy{Err: errors.New("the file ends before it")}
	} else if err != nil {
		return Copy{Err: fmt.Errorf("%w: %w", ErrUnreadable, err)}
	}
	n := le.Uint64(head[16:])
	if le.Uint32(head) != magic || Kind(le.Uint32(head[4:])) != layout.Kind || n > uint64(layout.Slot-HeadSize) {
		return Copy{Err: errors.New("its head is invalid")}
	}
	b := append(head, make([]byte, n)...)
	if _, err := f.ReadAt(b[HeadSize:], off+HeadSize); err != nil && !errors.Is(err, io.EOF) {
		return Copy{Err: fmt.Errorf("%w: %w", ErrUnreadable, err)}
	}
	if le.Uint64(head[24:]) != checksum(layout.Seed, b) {
		return Copy{Err: errors.New("its checksum does not match")}
	}
	return Copy{Number: le.Uint64(head[8:]), Payload: b[HeadSize:]}
}

// Open opens a file and reads its newest value from the disk. If no copy is intact or the file is missing, the error
// wraps the last argument.
func Open(fsys storage.Files, name string, layout Layout, damaged error) (*File, []byte, error) {
	f, err := fsys.OpenFile(name, os.O_RDWR)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("the file named %s is missing: %w", filepath.Base(name), damaged)
	}
	if err != nil {
		return nil, nil, err
	}
	t, payload, err := readNewest(f, name, layout, damaged)
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return t, payload, nil
}

func readNewest(f storage.File, name string, layout Layout, damaged error) (*File, []byte, error) {
	// If a sync of an earlier process has failed, the system's cache can have bytes that never reached the disk.
	if err := f.Sync(); err != nil {
		return nil, nil, err
	}
	f.Uncache(0, 2*layout.Slot)
	copies, newest := Read(f, layout)
	if newest < 0 {
		return nil, nil, fmt.Errorf("%s: first copy: %w; second copy: %w: %w", filepath.Base(name), copies[0].Err, copies[1].Err, damaged)
	}
	t := &File{Raw: f, Number: copies[newest].Number, layout: layout, badCopy: -1}
	if other := 1 - newest; copies[other].Err != nil || copies[other].Number != t.Number {
		t.badCopy = int64(other)
	}
	return t, copies[newest].Payload, nil
}
