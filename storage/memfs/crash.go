package memfs

import (
	"io/fs"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"syscall"
)

// Crash returns the disk that a power cut at this moment would leave. The old disk
// still works, unless [FS.Detach] was called.
//
// Each crash chooses two probabilities at random. One is the probability that an unsynced sector
// survives. The other is the probability that the creation, renaming or removal of a file or
// directory survives if its parent was not synced afterwards.
// The returned disk has no locks, and only the faults that were requested with [FS.Garbage]
// and [FS.Space].
func (f *FS) Crash(rng *rand.Rand) *FS {
	f.mu.Lock()
	defer f.mu.Unlock()
	c := crash{rng: rng, garbage: f.faults.garbage, made: map[*inode]*inode{}}
	switch rng.IntN(4) {
	case 0: // nothing unsynced survives
	case 1:
		c.data, c.names = 1, 1
	default:
		c.data, c.names = rng.Float64(), rng.Float64()
	}
	return &FS{root: c.inode(f.root, f.root.name), faults: f.faults.lasting()}
}

// Clone returns a copy of the disk in which everything that was written is there, and is durable.
func (f *FS) Clone() *FS {
	f.mu.Lock()
	defer f.mu.Unlock()
	c := crash{rng: rand.New(rand.NewPCG(0, 0)), data: 1, names: 1, made: map[*inode]*inode{}}
	return &FS{root: c.inode(f.root, f.root.name), faults: faults{space: math.MaxInt64, keepDirs: f.faults.keepDirs}}
}

// Detach takes the disk from its owner, as the end of a process does: from now on every
// operation fails with EIO, also on open files. [FS.Crash] or [FS.HandOver] then gives
// the disk for the next process.
func (f *FS) Detach() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.faults.detached = true
}

// attached returns an error after Detach. f.mu is held.
func (f *FS) attached(name string) error {
	if f.faults.detached {
		return &fs.PathError{Op: "use", Path: name, Err: syscall.EIO}
	}
	return nil
}

type crash struct {
	rng         *rand.Rand
	data, names float64 // probabilities of survival
	garbage     bool
	made        map[*inode]*inode
}

func (c *crash) dir(d *dir) *dir {
	entries := maps.Clone(d.durable)
	for _, ch := range d.pending {
		if c.rng.Float64() >= c.names {
			continue
		}
		if ch.node.dir != nil && ch.to != "" { // an earlier rename may be lost, but a directory has one name
			maps.DeleteFunc(entries, func(_ string, n *inode) bool { return n == ch.node })
		}
		ch.apply(entries)
	}
	return &dir{now: entries}
}

// inode returns what is left of a file or directory, which has the given name afterwards.
func (c *crash) inode(n *inode, name string) *inode {
	if left := c.made[n]; left != nil {
		return left
	}
	left := &inode{name: name, mode: n.mode, modified: n.modified}
	c.made[n] = left
	if n.dir == nil {
		left.now = c.content(n)
		left.durable = left.now.clone()
		return left
	}
	d := c.dir(n.dir)
	for _, base := range slices.Sorted(maps.Keys(d.now)) {
		d.now[base] = c.inode(d.now[base], d.now[base].nameIn(name, base))
	}
	d.durable, left.dir = maps.Clone(d.now), d
	return left
}

func (c *crash) content(n *inode) content {
	at := n.durable.clone()
	for i := range n.pending {
		w := &n.pending[i]
		if w.data == nil {
			if c.rng.Float64() < c.names {
				at.resize(w.off, &n.durable)
			}
			continue
		}
		c.sectors(&at, n, w)
	}
	return at
}

// sectors applies a write in part: it chooses the sectors that survive the power cut.
func (c *crash) sectors(at *content, n *inode, w *write) {
	for from := 0; from < len(w.data); {
		off := w.off + int64(from)
		to := min(len(w.data), from+sectorSize-int(off%sectorSize))
		piece := w.data[from:to]
		if c.garbage && c.rng.IntN(8) == 0 {
			piece = make([]byte, to-from)
			for i := range piece {
				piece[i] = byte(c.rng.Uint32())
			}
			at.write(piece, off, &n.durable)
		} else if c.rng.Float64() < c.data {
			at.write(piece, off, &n.durable)
		}
		from = to
	}
}
