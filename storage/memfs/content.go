package memfs

import "slices"

const (
	pageSize   = 4096
	sectorSize = 512 // a power cut never leaves a sector half written
)

type page [pageSize]byte

// content is the data of a file. Pages that were never written are nil. A page that is
// part of a durable content is never changed.
type content struct {
	pages []*page
	size  int64
}

func (c *content) clone() content {
	return content{pages: slices.Clone(c.pages), size: c.size}
}

func (c *content) at(i int64) *page {
	if i >= int64(len(c.pages)) {
		return nil
	}
	return c.pages[i]
}

// writable returns a page for writing. If the durable version of the file (frozen)
// shares the page, writable first replaces the page with a copy, so that the durable
// version does not change. If frozen is nil, writable always copies the page.
func (c *content) writable(i int64, frozen *content) *page {
	c.growTo(i)
	p := c.pages[i]
	switch {
	case p == nil:
		p = new(page)
	case frozen == nil || frozen.at(i) == p:
		fresh := *p
		p = &fresh
	}
	c.pages[i] = p
	return p
}

func (c *content) growTo(i int64) {
	for int64(len(c.pages)) <= i {
		c.pages = append(c.pages, nil)
	}
}

func (c *content) write(b []byte, off int64, frozen *content) {
	c.size = max(c.size, off+int64(len(b)))
	for len(b) > 0 {
		p := c.writable(off/pageSize, frozen)
		n := copy(p[off%pageSize:], b)
		b, off = b[n:], off+int64(n)
	}
}

func (c *content) flip(masks []byte, off int64) {
	for len(masks) > 0 {
		to := c.writable(off/pageSize, nil)[off%pageSize:]
		n := min(len(masks), len(to))
		for i, mask := range masks[:n] {
			to[i] ^= mask
		}
		masks, off = masks[n:], off+int64(n)
	}
}

// read copies data to b, with zeros where nothing was written. It stops at the end of
// the file, and returns the number of bytes copied.
func (c *content) read(b []byte, off int64) int {
	n := 0
	for n < len(b) && off < c.size {
		piece := min(int64(len(b)-n), c.size-off, pageSize-off%pageSize)
		to := b[n : n+int(piece)]
		if p := c.at(off / pageSize); p != nil {
			copy(to, p[off%pageSize:])
		} else {
			clear(to)
		}
		n, off = n+int(piece), off+piece
	}
	return n
}

// resize truncates the file, or extends it with zeros.
func (c *content) resize(size int64, frozen *content) {
	if size < c.size {
		whole := (size + pageSize - 1) / pageSize
		c.pages = c.pages[:min(whole, int64(len(c.pages)))]
		if size%pageSize != 0 && c.at(size/pageSize) != nil {
			clear(c.writable(size/pageSize, frozen)[size%pageSize:])
		}
	}
	c.size = size
}
