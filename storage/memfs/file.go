package memfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"
)

// write is a write that is not durable yet. If data is nil, the write only changes the
// file's size, to the value of off.
type write struct {
	off  int64
	data []byte
}

// resize changes a file's size.
func (n *inode) resize(size int64) {
	n.now.resize(size, &n.durable)
	n.wrote(write{off: size})
}

// wrote notes a write that is in the cache.
func (n *inode) wrote(w write) {
	n.modified = time.Now()
	n.pending = append(n.pending, w)
	if n.dirty += changeBytes + int64(len(w.data)); n.dirty > dirtyMax {
		n.makeDurable()
	}
}

var errReadOnly = errors.New("the file was opened read-only")

type file struct {
	fs       *FS
	node     *inode
	readOnly bool
	closed   bool // guarded by fs.mu
}

func (h *file) enter(op Op) error {
	h.fs.mu.Lock()
	op.Name = h.node.name
	h.fs.mu.Unlock()
	return h.fs.enter(op)
}

func (h *file) usable() error {
	if h.closed {
		return &fs.PathError{Op: "use", Path: h.node.name, Err: os.ErrClosed}
	}
	return h.fs.attached(h.node.name)
}

// ReadAt implements storage.File.
func (h *file) ReadAt(b []byte, off int64) (int, error) {
	if err := h.enter(Op{Kind: Read, Off: off, Len: len(b)}); err != nil {
		return 0, err
	}
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	if err := h.usable(); err != nil {
		return 0, err
	}
	if h.node.dir != nil {
		return 0, &fs.PathError{Op: "read", Path: h.node.name, Err: syscall.EISDIR}
	}
	if err := h.fs.faults.unreadable(h.node.name, off, len(b)); err != nil {
		return 0, err
	}
	if n := h.node.now.read(b, off); n < len(b) {
		return n, io.EOF
	}
	return len(b), nil
}

// WriteAt implements storage.File.
func (h *file) WriteAt(b []byte, off int64) (int, error) { return h.WritevAt([][]byte{b}, off) }

// WritevAt implements storage.File.
func (h *file) WritevAt(bufs [][]byte, off int64) (int, error) {
	n := 0
	for _, b := range bufs {
		n += len(b)
	}
	if err := h.enter(Op{Kind: Write, Off: off, Len: n}); err != nil {
		return 0, err
	}
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	if err := h.checkWrite(off + int64(n)); err != nil {
		return 0, err
	}
	if n == 0 {
		return 0, nil
	}
	data := make([]byte, 0, n)
	for _, b := range bufs {
		data = append(data, b...)
	}
	h.node.now.write(data, off, &h.node.durable)
	h.node.wrote(write{off: off, data: data})
	return n, nil
}

// checkWrite checks that the file may be written up to size, and allocates the disk
// space.
func (h *file) checkWrite(size int64) error {
	if err := h.usable(); err != nil {
		return err
	}
	if h.readOnly {
		return &fs.PathError{Op: "write", Path: h.node.name, Err: errReadOnly}
	}
	if !h.fs.faults.useSpace(size - h.node.now.size) {
		return &fs.PathError{Op: "write", Path: h.node.name, Err: syscall.ENOSPC}
	}
	return nil
}

// Preallocate implements storage.File.
func (h *file) Preallocate(n int64) error {
	if err := h.enter(Op{Kind: Preallocate, Len: int(n)}); err != nil {
		return err
	}
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	if err := h.checkWrite(n); err != nil {
		return err
	}
	h.fs.faults.freeSpace(h.node.now.size - n)
	h.node.resize(0)
	h.node.resize(n)
	return nil
}

// Truncate implements storage.File.
func (h *file) Truncate(size int64) error {
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	if err := h.checkWrite(size); err != nil {
		return err
	}
	h.fs.faults.freeSpace(h.node.now.size - size)
	h.node.resize(size)
	return nil
}

// Sync implements storage.File. After a failed Sync the unsynced writes are lost, but
// can still be read from the cache. Real disks behave like this.
func (h *file) Sync() error {
	err := h.enter(Op{Kind: Sync})
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	if closed := h.usable(); closed != nil {
		return closed
	}
	if err == nil {
		h.node.makeDurable()
	}
	h.node.pending, h.node.dirty = nil, 0
	return err
}

func (n *inode) makeDurable() {
	for i := range n.pending {
		w := &n.pending[i]
		if w.data == nil {
			n.durable.resize(w.off, nil)
			continue
		}
		n.durable.size = max(n.durable.size, w.off+int64(len(w.data)))
		for p := w.off / pageSize; p*pageSize < w.off+int64(len(w.data)); p++ {
			n.durable.growTo(p)
			n.durable.pages[p] = n.now.at(p)
		}
	}
	n.pending, n.dirty = nil, 0
}

// Uncache implements storage.File.
func (h *file) Uncache(off, n int64) {
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	if len(h.node.pending) > 0 {
		return
	}
	h.node.now = h.node.durable.clone()
}

// Size implements storage.File.
func (h *file) Size() (int64, error) {
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	return h.node.now.size, h.usable()
}

// Close implements storage.File.
func (h *file) Close() error {
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	err := h.usable()
	h.closed = true
	return err
}
