package memfs

import "slices"

// HandOver detaches the disk, and returns it as the next process finds it if the power has stayed
// on. Unlike after [FS.Clone], what was not synced is still not durable, so a later [FS.Crash] can
// lose it. The returned disk has the same faults as the result of Crash.
func (f *FS) HandOver() *FS {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.faults.detached = true
	return &FS{root: copies{}.of(f.root), faults: f.faults.lasting()}
}

// copies maps the nodes of a detached disk to those of the next. They may share pages, because
// nothing writes to a detached disk.
type copies map[*inode]*inode

func (c copies) of(n *inode) *inode {
	if made := c[n]; made != nil {
		return made
	}
	made := &inode{
		name: n.name, mode: n.mode, modified: n.modified,
		now: n.now.clone(), durable: n.durable.clone(), pending: slices.Clone(n.pending), dirty: n.dirty,
	}
	c[n] = made
	if d := n.dir; d != nil {
		made.dir = &dir{now: c.ofAll(d.now), durable: c.ofAll(d.durable), dirty: d.dirty}
		for _, ch := range d.pending {
			made.dir.pending = append(made.dir.pending, change{ch.from, ch.to, c.of(ch.node)})
		}
	}
	return made
}

func (c copies) ofAll(entries map[string]*inode) map[string]*inode {
	made := make(map[string]*inode, len(entries))
	for base, n := range entries {
		made[base] = c.of(n)
	}
	return made
}
