package journal

import (
	"fmt"
	"sync"

	"github.com/diarchy/diarchy/storage/sharedlog"
)

// deferred is the end of the log, while it is durable in the shared log but not yet in its segment. Only the segment
// that is being written has any. It begins at the beginning of a block, and its writes follow each other without padding.
// Only the writer changes it, and it only appends, so a reader may keep a slice.
type deferred struct {
	mu    sync.Mutex
	pos   uint64
	bytes []byte
}

func (d *deferred) get() (pos uint64, bytes []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.pos, d.bytes
}

func (d *deferred) len() int {
	_, bytes := d.get()
	return len(bytes)
}

func (d *deferred) add(pos uint64, bufs [][]byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.bytes) == 0 {
		d.pos = pos
	}
	for _, b := range bufs {
		d.bytes = append(d.bytes, b...)
	}
}

func (d *deferred) clear() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.bytes = nil
}

func (d *deferred) writes() []sharedlog.Write {
	pos, bytes := d.get()
	if len(bytes) == 0 {
		return nil
	}
	return []sharedlog.Write{{Pos: pos, Data: bytes}}
}

// write writes the deferred writes, and the bytes that follow them at the given position.
func (g *segment) write(bufs [][]byte, pos uint64) error {
	if from, bytes := g.deferred.get(); len(bytes) > 0 {
		bufs, pos = append([][]byte{bytes}, bufs...), from
	}
	n := 0
	for _, b := range bufs {
		n += len(b)
	}
	wrote, err := g.f.WritevAt(bufs, int64(pos-g.base))
	if err == nil && wrote != n {
		return fmt.Errorf("%d of %d bytes were written", wrote, n)
	}
	return err
}

// readAt reads a part of the log that has been written, be it deferred or not.
func (g *segment) readAt(b []byte, pos uint64) error {
	if from, bytes := g.deferred.get(); len(bytes) > 0 && pos+uint64(len(b)) > from {
		overlay(b, pos, sharedlog.Write{Pos: from, Data: bytes})
		if pos >= from {
			return nil
		}
		b = b[:from-pos]
	}
	_, err := g.f.ReadAt(b, int64(pos-g.base))
	return err
}

// overlay copies into b the part of a write that it covers. b begins at the given position.
func overlay(b []byte, pos uint64, w sharedlog.Write) {
	switch {
	case w.Pos >= pos && w.Pos-pos < uint64(len(b)):
		copy(b[w.Pos-pos:], w.Data)
	case w.Pos < pos && pos-w.Pos < uint64(len(w.Data)):
		copy(b, w.Data[pos-w.Pos:])
	}
}
