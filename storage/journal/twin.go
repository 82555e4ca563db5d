package journal

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// twin stores a small value in two copies in one file. The file's size never changes. A
// write replaces the first copy, syncs, replaces the second copy and syncs again. At
// any moment at least one copy is therefore intact. A value counts as durable when both
// copies have been synced.
type twin struct {
	f       File
	slot    int64 // size of one copy
	kind    uint32
	seed    uint64
	number  uint64 // version of the value: each write increments it
	badCopy int64  // the copy to repair before the next write; negative: none
	buf     []byte
}

const (
	twinMagic = 0x31544a44 // "DJT1"
	twinHead  = 32
)

// Kinds of values.
const (
	formatKind = iota + 1
	bootKind
	recordKind
)

// copyState is the content of one copy.
type copyState struct {
	number  uint64
	payload []byte
	why     string // what is damaged; "" if the copy is intact
}

// newTwin creates the file with its first value. The caller syncs the file, and makes its name
// durable.
func newTwin(fsys FS, name string, slot int64, kind uint32, seed uint64, payload []byte) (*twin, error) {
	f, err := fsys.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return nil, err
	}
	t := &twin{f: f, slot: slot, kind: kind, seed: seed, number: 1, badCopy: -1}
	if err := t.create(payload); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return t, nil
}

func (t *twin) create(payload []byte) error {
	if _, err := reserve(t.f, 2*t.slot); err != nil {
		return err
	}
	if err := t.encode(payload); err != nil {
		return err
	}
	for i := range int64(2) {
		if _, err := t.f.WriteAt(t.buf, i*t.slot); err != nil {
			return err
		}
	}
	return nil
}

// write replaces the value.
func (t *twin) write(payload []byte) error {
	t.number++
	if err := t.encode(payload); err != nil {
		return err
	}
	for i := range int64(2) {
		if err := t.writeCopy(i); err != nil {
			return err
		}
	}
	return nil
}

func (t *twin) encode(payload []byte) error {
	if int64(len(payload)) > t.slot-twinHead {
		return fmt.Errorf("%d bytes do not fit into a copy of %d", len(payload), t.slot)
	}
	b := le.AppendUint32(t.buf[:0], twinMagic)
	b = le.AppendUint32(b, t.kind)
	b = le.AppendUint64(b, t.number)
	b = le.AppendUint64(b, uint64(len(payload)))
	b = le.AppendUint64(b, 0)
	b = append(b, payload...)
	le.PutUint64(b[24:], twinSum(t.seed, b))
	t.buf = b
	return nil
}

// twinSum returns the checksum of a copy, computed from all its bytes except the checksum's own.
func twinSum(seed uint64, b []byte) uint64 {
	return seededSum(seededSum(seed, b[:24])*31, b[twinHead:])
}

func (t *twin) writeCopy(i int64) error {
	if _, err := t.f.WriteAt(t.buf, i*t.slot); err != nil {
		return err
	}
	return t.f.Sync()
}

// readTwin reads both copies, and returns the index of the newest intact one; -1 if
// both are damaged.
func readTwin(f File, slot int64, kind uint32, seed uint64) (copies [2]copyState, newest int) {
	newest = -1
	for i := range copies {
		c := &copies[i]
		c.read(f, int64(i)*slot, slot, kind, seed)
		if c.why == "" && (newest < 0 || c.number > copies[newest].number) {
			newest = i
		}
	}
	return copies, newest
}

func (c *copyState) read(f File, off, slot int64, kind uint32, seed uint64) {
	head := make([]byte, twinHead)
	if _, err := f.ReadAt(head, off); err != nil {
		c.why = err.Error()
		return
	}
	n := le.Uint64(head[16:])
	if le.Uint32(head) != twinMagic || le.Uint32(head[4:]) != kind || n > uint64(slot-twinHead) {
		c.why = "its head is invalid"
		return
	}
	b := append(head, make([]byte, n)...)
	if _, err := f.ReadAt(b[twinHead:], off+twinHead); err != nil && !errors.Is(err, io.EOF) {
		c.why = err.Error()
		return
	}
	if le.Uint64(head[24:]) != twinSum(seed, b) {
		c.why = "its checksum does not match"
		return
	}
	c.number, c.payload = le.Uint64(head[8:]), b[twinHead:]
}

// openTwin opens a file and reads its newest value. If no copy is intact or the file is
// missing, the returned error wraps the error passed as the last argument.
func openTwin(fsys FS, name string, slot int64, kind uint32, seed uint64, damaged error) (*twin, []byte, error) {
	f, err := fsys.OpenFile(name, os.O_RDWR)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("the file named %s is missing: %w", filepath.Base(name), damaged)
	}
	if err != nil {
		return nil, nil, err
	}
	t, payload, err := readNewest(f, name, slot, kind, seed, damaged)
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return t, payload, nil
}

func readNewest(f File, name string, slot int64, kind uint32, seed uint64, damaged error) (*twin, []byte, error) {
	if err := dropUnsynced(f); err != nil {
		return nil, nil, err
	}
	copies, newest := readTwin(f, slot, kind, seed)
	if newest < 0 {
		return nil, nil, fmt.Errorf("%s: first copy: %s; second copy: %s: %w", filepath.Base(name), copies[0].why, copies[1].why, damaged)
	}
	t := &twin{f: f, slot: slot, kind: kind, seed: seed, number: copies[newest].number, badCopy: -1}
	if other := 1 - newest; copies[other].why != "" || copies[other].number != t.number {
		t.badCopy = int64(other)
	}
	return t, copies[newest].payload, nil
}

// repair writes the damaged or outdated copy again.
func (t *twin) repair(payload []byte) error {
	if t.badCopy < 0 {
		return nil
	}
	if err := t.encode(payload); err != nil {
		return err
	}
	if err := t.writeCopy(t.badCopy); err != nil {
		return err
	}
	t.badCopy = -1
	return nil
}

// dropUnsynced makes later reads return what is on the disk. Otherwise, if a sync of an
// earlier process has failed, they could return bytes from the system's cache that
// never reached the disk.
func dropUnsynced(f File) error {
	size, err := syncedSize(f)
	if err == nil {
		f.Uncache(0, size)
	}
	return err
}

func syncedSize(f File) (int64, error) {
	if err := f.Sync(); err != nil {
		return 0, err
	}
	return f.Size()
}
