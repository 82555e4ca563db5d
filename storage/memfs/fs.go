package memfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/diarchy/diarchy/storage"
)

// FS is a disk in memory. Create one with [New].
type FS struct {
	mu     sync.Mutex
	root   *inode
	faults faults
}

var _ storage.FS = (*FS)(nil)

// New returns an empty disk without a size limit.
func New() *FS { return &FS{root: newDir(".", 0o700), faults: faults{space: math.MaxInt64}} }

// clean returns the one spelling of a path: absolute, and with slashes.
func clean(name string) string { return path.Join("/", filepath.ToSlash(name)) }

func isRoot(name string) bool { return clean(name) == "/" }

// place is a name in a directory. node is nil if nothing has that name. The root is in no directory.
type place struct {
	in   *dir
	base string
	node *inode
}

// locate follows a path. f.mu is held.
func (f *FS) locate(name string) (place, error) {
	p := place{base: "/", node: f.root}
	for base := range strings.FieldsFuncSeq(clean(name), func(r rune) bool { return r == '/' }) {
		switch {
		case p.node == nil:
			return place{}, fs.ErrNotExist
		case p.node.dir == nil:
			return place{}, syscall.ENOTDIR
		}
		p = place{p.node.dir, base, p.node.dir.now[base]}
	}
	return p, nil
}

// find returns nil if nothing has this name. f.mu is held.
func (f *FS) find(name string) *inode {
	p, _ := f.locate(name)
	return p.node
}

// at calls a function with the place of a name, while f.mu is held. It adds the verb and
// the name to errors.
func (f *FS) at(verb, name string, do func(place) error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.attached(name); err != nil {
		return err
	}
	p, err := f.locate(name)
	if name == "" {
		err = fs.ErrNotExist
	}
	if err == nil {
		err = do(p)
	}
	if err != nil {
		return &fs.PathError{Op: verb, Path: name, Err: err}
	}
	return nil
}

// atNode is the method at, for a name that must exist.
func (f *FS) atNode(verb, name string, do func(place) error) error {
	return f.at(verb, name, func(p place) error {
		if p.node == nil {
			return fs.ErrNotExist
		}
		return do(p)
	})
}

// atDir is the method at, for a name that must be a directory.
func (f *FS) atDir(verb, name string, do func(*dir)) error {
	return f.atNode(verb, name, func(p place) error {
		if p.node.dir == nil {
			return syscall.ENOTDIR
		}
		do(p.node.dir)
		return nil
	})
}

// Mkdir implements storage.FS.
func (f *FS) Mkdir(name string, perm fs.FileMode) error {
	if err := f.enter(Op{Kind: Mkdir, Name: name}); err != nil {
		return err
	}
	return f.mkdir(name, perm)
}

func (f *FS) mkdir(name string, perm fs.FileMode) error {
	return f.at("mkdir", name, func(p place) error {
		if p.node != nil {
			return fs.ErrExist
		}
		n := newDir(name, perm)
		p.in.apply(change{to: p.base, node: n}, 0)
		if f.faults.keepDirs {
			p.in.durable[p.base] = n
		}
		return nil
	})
}

// MkdirAll implements storage.FS. Hooks do not see it.
func (f *FS) MkdirAll(name string) error {
	if above := filepath.Dir(name); above != name {
		if err := f.MkdirAll(above); err != nil {
			return err
		}
	}
	if err := f.mkdir(name, 0o700); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return f.atDir("mkdir", name, func(*dir) {})
}

// OpenFile implements storage.FS.
func (f *FS) OpenFile(name string, flag int) (storage.File, error) {
	if err := f.enter(Op{Kind: Open, Name: name}); err != nil {
		return nil, err
	}
	h := &file{fs: f, readOnly: flag&(os.O_RDWR|os.O_WRONLY) == 0}
	err := f.at("open", name, func(p place) error {
		switch {
		case p.node == nil && flag&os.O_CREATE == 0:
			return fs.ErrNotExist
		case p.node == nil:
			p.create(name)
		case flag&os.O_CREATE != 0 && flag&os.O_EXCL != 0:
			return fs.ErrExist
		case p.node.dir != nil && flag != os.O_RDONLY:
			return syscall.EISDIR
		case flag&os.O_TRUNC != 0:
			f.faults.freeSpace(p.node.now.size)
			p.node.resize(0)
		}
		h.node = p.node
		return nil
	})
	if err != nil {
		return nil, err
	}
	return h, nil
}

func (p *place) create(name string) {
	p.node = newFile(name)
	p.in.apply(change{to: p.base, node: p.node}, 0)
}

// Remove implements storage.FS.
func (f *FS) Remove(name string) error { return f.remove(name, false) }

// RemoveAll implements storage.FS. A crash may bring back any part of what it removed.
func (f *FS) RemoveAll(name string) error {
	if err := f.remove(name, true); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (f *FS) remove(name string, all bool) error {
	if err := f.enter(Op{Kind: Remove, Name: name}); err != nil {
		return err
	}
	return f.atNode("remove", name, func(p place) error {
		switch {
		case p.in == nil:
			return fs.ErrInvalid
		case !all && p.node.dir != nil && len(p.node.dir.now) > 0:
			return syscall.ENOTEMPTY
		}
		f.faults.freeSpace(p.remove())
		return nil
	})
}

// remove removes the node and everything below it, and returns their size.
func (p place) remove() int64 {
	size := p.node.now.size
	if d := p.node.dir; d != nil {
		for _, base := range slices.Sorted(maps.Keys(d.now)) {
			size += place{d, base, d.now[base]}.remove()
		}
	}
	p.in.apply(change{from: p.base, node: p.node}, size)
	return size
}

// Rename implements storage.FS.
func (f *FS) Rename(from, to string) error {
	if err := f.enter(Op{Kind: Rename, Name: to}); err != nil {
		return err
	}
	return f.atNode("rename", from, func(p place) error {
		target, err := f.locate(to)
		var replaced int64
		switch old := target.node; {
		case err != nil:
			return err
		case p.in == nil || target.in != p.in:
			return fmt.Errorf("%s is in another directory", to)
		case old == nil:
		case old.dir != nil:
			return fs.ErrExist
		case p.node.dir != nil:
			return syscall.ENOTDIR
		case old != p.node:
			replaced = old.now.size
		}
		f.faults.freeSpace(replaced)
		p.node.rename(to)
		p.in.apply(change{from: p.base, to: target.base, node: p.node}, replaced)
		return nil
	})
}

// Chmod implements storage.FS. The change is durable at once.
func (f *FS) Chmod(name string, perm fs.FileMode) error {
	return f.atNode("chmod", name, func(p place) error {
		p.node.mode = p.node.mode.Type() | perm.Perm()
		return nil
	})
}

// Stat implements storage.FS.
func (f *FS) Stat(name string) (info fs.FileInfo, err error) {
	err = f.atNode("stat", name, func(p place) error {
		info = p.node.info(p.base)
		return nil
	})
	return info, err
}

// Lstat implements storage.FS.
func (f *FS) Lstat(name string) (fs.FileInfo, error) { return f.Stat(name) }

// List implements storage.FS.
func (f *FS) List(name string) (entries []fs.DirEntry, err error) {
	err = f.atDir("read directory", name, func(d *dir) {
		for _, base := range slices.Sorted(maps.Keys(d.now)) {
			entries = append(entries, fs.FileInfoToDirEntry(d.now[base].info(base)))
		}
	})
	return entries, err
}

// ReadDir implements storage.FS.
func (f *FS) ReadDir(name string) (names []string, err error) {
	entries, err := f.List(name)
	for _, e := range entries {
		if !e.IsDir() {
			names = append(names, e.Name())
		}
	}
	return names, err
}

// SyncDir implements storage.FS.
func (f *FS) SyncDir(name string) error {
	if err := f.enter(Op{Kind: SyncDir, Name: name}); err != nil {
		return err
	}
	return f.atDir("sync directory", name, (*dir).makeDurable)
}

// Free implements storage.FS. The sizes are unknown until [FS.Space] sets a limit.
func (f *FS) Free(name string) (free, size uint64, ok bool) {
	_ = f.atNode("statfs", name, func(place) error {
		if ok = f.faults.space != math.MaxInt64; ok {
			free, size = uint64(f.faults.space), uint64(f.faults.space+f.root.bytes())
		}
		return nil
	})
	return free, size, ok
}

// lock is an io.Closer that releases a lock.
type lock func()

func (release lock) Close() error {
	release()
	return nil
}

// Lock implements storage.FS. The file stays empty.
func (f *FS) Lock(name, text string) (io.Closer, error) {
	var n *inode
	var holder *string
	err := f.at("lock", name, func(p place) error {
		if p.node == nil {
			p.create(name)
		}
		if n, holder = p.node, p.node.holder; holder == nil {
			n.holder = &text
		}
		return nil
	})
	switch {
	case err != nil:
		return nil, err
	case holder != nil:
		return nil, &storage.LockedError{Path: name, Holder: *holder}
	}
	return lock(sync.OnceFunc(func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		n.holder = nil
	})), nil
}
