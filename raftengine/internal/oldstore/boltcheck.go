//go:build !diarchy_nooldstores

package oldstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"io/fs"
	"os"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
)

// checkBolt verifies the whole structure of a bbolt file. bbolt does not verify it, so a
// truncated or damaged file would crash the process, with every other group in it.
func checkBolt(path string) error {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a new store
	}
	if err != nil {
		return fmt.Errorf("open log store: %w", err)
	}
	defer f.Close()
	if err := (&boltFileCheck{f: f, seen: map[uint64]bool{}}).all(); err != nil {
		return fmt.Errorf("log store %s is damaged (%w): %w", path, err, logstore.ErrForgotten)
	}
	return nil
}

// The bbolt file format, version 2. Numbers are in the computer's byte order.
const (
	boltMagic      = 0xED0CDAED
	boltVersion    = 2
	boltPageHead   = 16
	boltElement    = 16 // size of an element, in branch and leaf pages
	boltMetaSize   = 64
	boltBranch     = 0x01
	boltLeaf       = 0x02
	boltFreelist   = 0x10
	boltBucket     = 0x01 // flag of a leaf element
	boltNoFreelist = ^uint64(0)
	boltDepthMax   = 64
)

var native = binary.NativeEndian

type boltFileCheck struct {
	f      io.ReaderAt
	page   uint64 // page size in bytes
	end    uint64 // the first page after all used pages
	inFile uint64 // number of pages in the file
	seen   map[uint64]bool
}

type boltMeta struct{ page, root, freelist, end, tx uint64 }

func (c *boltFileCheck) all() error {
	size, err := c.f.(*os.File).Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	meta, ok := c.meta(0)
	second := uint64(os.Getpagesize())
	if ok {
		second = meta.page
	}
	if other, found := c.meta(int64(second)); found && (!ok || other.tx > meta.tx) {
		meta, ok = other, true
	}
	if !ok {
		return errors.New("neither of its two meta pages can be read")
	}
	c.page, c.end, c.inFile = meta.page, meta.end, uint64(size)/meta.page
	if c.inFile < c.end {
		return fmt.Errorf("it has %d pages instead of %d: it was truncated", c.inFile, c.end)
	}
	if meta.freelist != boltNoFreelist {
		if _, flags, _, _ := c.read(meta.freelist); flags != boltFreelist {
			return fmt.Errorf("page %d should be its free list and is not", meta.freelist)
		}
	}
	return c.tree(meta.root, nil, nil, 0)
}

func (c *boltFileCheck) meta(off int64) (m boltMeta, ok bool) {
	b := make([]byte, boltPageHead+boltMetaSize)
	if _, err := c.f.ReadAt(b, off); err != nil {
		return m, false
	}
	b = b[boltPageHead:]
	sum := fnv.New64a()
	_, _ = sum.Write(b[:56])
	if native.Uint32(b) != boltMagic || native.Uint32(b[4:]) != boltVersion || native.Uint64(b[56:]) != sum.Sum64() {
		return m, false
	}
	m = boltMeta{uint64(native.Uint32(b[8:])), native.Uint64(b[16:]), native.Uint64(b[32:]), native.Uint64(b[40:]), native.Uint64(b[48:])}
	return m, m.page >= 512
}

// read reads a whole page, with its overflow pages.
func (c *boltFileCheck) read(id uint64) (b []byte, flags uint16, count int, err error) {
	if id < 2 || id >= c.end {
		return nil, 0, 0, fmt.Errorf("it points to page %d, which is out of range", id)
	}
	b = make([]byte, c.page)
	if _, err := c.f.ReadAt(b, int64(id*c.page)); err != nil {
		return nil, 0, 0, err
	}
	more := uint64(native.Uint32(b[12:]))
	if native.Uint64(b) != id || more >= c.end-id {
		return nil, 0, 0, fmt.Errorf("page %d has an invalid header", id)
	}
	for i := range more + 1 {
		if c.seen[id+i] {
			return nil, 0, 0, fmt.Errorf("page %d is used twice", id+i)
		}
		c.seen[id+i] = true
	}
	if more > 0 {
		b = append(b, make([]byte, more*c.page)...)
		if _, err := c.f.ReadAt(b[c.page:], int64((id+1)*c.page)); err != nil {
			return nil, 0, 0, err
		}
	}
	return b, native.Uint16(b[8:]), int(native.Uint16(b[10:])), nil
}

// tree checks a page and its subtree. The keys must not be less than "first", and must be less
// than "end". If "end" is nil, there is no upper limit.
func (c *boltFileCheck) tree(id uint64, first, end []byte, depth int) error {
	b, flags, count, err := c.read(id)
	switch {
	case err != nil:
		return err
	case flags != boltBranch && flags != boltLeaf, flags == boltBranch && count == 0, depth > boltDepthMax, boltPageHead+count*boltElement > len(b):
		return fmt.Errorf("page %d has an invalid type or size", id)
	}
	keys := make([][]byte, count, count+1)
	values := make([][]byte, count)
	for i := range count {
		at := boltPageHead + i*boltElement
		e := b[at:]
		pos, key, value := uint64(native.Uint32(e)), uint64(native.Uint32(e[4:])), uint64(0)
		if flags == boltLeaf {
			pos, key, value = uint64(native.Uint32(e[4:])), uint64(native.Uint32(e[8:])), uint64(native.Uint32(e[12:]))
		}
		if pos+key+value > uint64(len(e)) {
			return fmt.Errorf("element %d of page %d is out of bounds", i, id)
		}
		keys[i], values[i] = e[pos:pos+key], e[pos+key:pos+key+value]
		if order := bytes.Compare(keys[i], first); order < 0 || order == 0 && i > 0 || end != nil && bytes.Compare(keys[i], end) >= 0 {
			return fmt.Errorf("element %d of page %d is out of order", i, id)
		}
		first = keys[i]
	}
	return c.below(id, b, flags, append(keys, end), values, depth)
}

// The method "below" checks the subtrees that a page's elements point to.
func (c *boltFileCheck) below(id uint64, b []byte, flags uint16, keys, values [][]byte, depth int) error {
	for i, value := range values {
		e := b[boltPageHead+i*boltElement:]
		switch {
		case flags == boltBranch:
			if err := c.tree(native.Uint64(e[8:]), keys[i], keys[i+1], depth+1); err != nil {
				return err
			}
		case native.Uint32(e)&boltBucket == 0:
		case len(value) < boltPageHead:
			return fmt.Errorf("element %d of page %d is too short for a bucket", i, id)
		case native.Uint64(value) != 0: // 0 is a small bucket, stored within the element
			if err := c.tree(native.Uint64(value), nil, nil, depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}
