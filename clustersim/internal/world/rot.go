package world

import (
	"bytes"
	"math/rand/v2"
	"path"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/storage/memfs"
)

// The counters of rot.
const (
	Flipped    = "bytes on a disk are flipped"
	Unreadable = "a block cannot be read"
)

const blockBytes = 4096

// Files returns the paths of the files below a directory.
func (d *Disk) Files(dir string) (files []string) {
	entries, _ := d.FS().List(dir)
	for _, e := range entries {
		if name := path.Join(dir, e.Name()); e.IsDir() {
			files = append(files, d.Files(name)...)
		} else {
			files = append(files, name)
		}
	}
	return files
}

// Rot damages a file: at the last place that has the bytes "at", or anywhere if they are nil. It
// returns false if the file has no such place.
func (c *Computer) Rot(r *rand.Rand, file string, at []byte) bool {
	data := c.Disk.FS().Bytes(file)
	used := len(bytes.TrimRight(data, "\x00")) // log files are allocated in advance
	off := bytes.LastIndex(data, at)
	if used == 0 || off < 0 {
		return false
	}
	if at == nil {
		off = r.IntN(used)
	}
	c.Disk.Harm()
	if r.IntN(4) == 0 {
		c.w.Say("fault", "%s cannot read block %d of %s any more", c.Name, off/blockBytes, file)
		c.Disk.breakBlock(file, int64(off/blockBytes*blockBytes))
		return true
	}
	masks := make([]byte, min(len(data)-off, plan.OneOf(r, 1, 1, 512, 2*blockBytes)))
	for i := range masks {
		masks[i] = 1 << r.IntN(8)
	}
	c.w.Say("fault", "%d bytes from offset %d of %s on %s are flipped", len(masks), off, file, c.Name)
	c.w.Count(Flipped)
	return c.Disk.FS().FlipAll(file, int64(off), masks)
}

// breakBlock makes a block unreadable until it is written, or its file or directory is replaced.
func (d *Disk) breakBlock(file string, off int64) {
	var healed atomic.Bool
	d.Add(func(op memfs.Op, _ <-chan struct{}) error {
		if op.Kind == memfs.Rename && strings.HasPrefix(file, op.Name+"/") {
			healed.Store(true)
		}
		if op.Name != file || healed.Load() {
			return nil
		}
		touches := op.Off < off+blockBytes && off < op.Off+int64(op.Len)
		if op.Kind == memfs.Read && touches {
			d.w.Count(Unreadable)
			return syscall.EIO
		}
		healed.Store(op.Kind == memfs.Remove || op.Kind == memfs.Rename || touches)
		return nil
	})
}
