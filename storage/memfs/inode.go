package memfs

import (
	"io/fs"
	"path/filepath"
	"time"
)

// Like an operating system, the disk makes the changes to a file or directory durable by
// itself when they hold too much memory. Otherwise a file that is never synced would need
// more and more.
const (
	dirtyMax    = 32 << 20
	changeBytes = 8 << 10 // what a change counts besides its data, so at most 4096 are pending
)

// inode is a file or a directory.
type inode struct {
	name     string // its latest path
	mode     fs.FileMode
	modified time.Time
	dir      *dir // nil for a file

	// A file has its present data, its durable data, and the writes in between.
	now, durable content
	pending      []write
	dirty        int64   // of pending; see dirtyMax
	holder       *string // the text that describes the holder of the file's lock
}

// dir is a directory: its present names, its durable names, and the changes in between.
type dir struct {
	now, durable map[string]*inode
	pending      []change
	dirty        int64 // of pending, with the removed files; see dirtyMax
}

// change takes one name from a node and gives it another. Either may be "".
type change struct {
	from, to string
	node     *inode
}

func newFile(name string) *inode { return &inode{name: name, mode: 0o600, modified: time.Now()} }

func newDir(name string, perm fs.FileMode) *inode {
	d := &dir{now: map[string]*inode{}, durable: map[string]*inode{}}
	return &inode{name: name, mode: fs.ModeDir | perm.Perm(), modified: time.Now(), dir: d}
}

// apply makes a change that is not durable yet. The change removes files of this many bytes.
func (d *dir) apply(c change, removed int64) {
	c.apply(d.now)
	d.pending = append(d.pending, c)
	if d.dirty += changeBytes + removed; d.dirty > dirtyMax {
		d.makeDurable()
	}
}

func (d *dir) makeDurable() {
	for _, c := range d.pending {
		c.apply(d.durable)
	}
	d.pending, d.dirty = nil, 0
}

func (c change) apply(entries map[string]*inode) {
	if entries[c.from] == c.node {
		delete(entries, c.from)
	}
	if c.to != "" {
		entries[c.to] = c.node
	}
}

// rename changes the path of a node, and of everything below it.
func (n *inode) rename(name string) {
	n.name = name
	if n.dir != nil {
		for base, child := range n.dir.now {
			child.rename(filepath.Join(name, base))
		}
	}
}

// nameIn returns the node's path if it is called base in the given directory. If that is
// the path that it has, the path keeps its spelling, relative or absolute.
func (n *inode) nameIn(dir, base string) string {
	if name := filepath.Join(dir, base); clean(name) != clean(n.name) {
		return name
	}
	return n.name
}

// bytes returns the size of a file, or of all files below a directory.
func (n *inode) bytes() int64 {
	sum := n.now.size
	if n.dir != nil {
		for _, child := range n.dir.now {
			sum += child.bytes()
		}
	}
	return sum
}

// info describes a node at one moment.
type info struct {
	name     string
	size     int64
	mode     fs.FileMode
	modified time.Time
}

func (n *inode) info(base string) fs.FileInfo { return info{base, n.now.size, n.mode, n.modified} }

func (i info) Name() string       { return i.name }
func (i info) Size() int64        { return i.size }
func (i info) Mode() fs.FileMode  { return i.mode }
func (i info) ModTime() time.Time { return i.modified }
func (i info) IsDir() bool        { return i.mode.IsDir() }
func (i info) Sys() any           { return nil }
