package memfs

import (
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// Kind is a kind of disk operation.
type Kind uint8

// Operations that can be counted and made to fail.
const (
	Read Kind = iota
	Write
	Sync
	Open
	Remove
	Rename
	SyncDir
	Preallocate
	Mkdir
	kinds
)

// Op is one disk operation.
type Op struct {
	Kind Kind
	Name string
	Off  int64
	Len  int
}

// faults holds the requested faults and the counters.
type faults struct {
	hook     func(Op) error
	failing  []failing
	hung     <-chan struct{}
	space    int64
	badSpans []span
	counts   [kinds]int
	garbage  bool
	keepDirs bool
	detached bool
}

// lasting returns the faults that outlive a process.
func (x *faults) lasting() faults {
	return faults{garbage: x.garbage, space: x.space, keepDirs: x.keepDirs}
}

type failing struct {
	kind Kind
	name string
	err  error
}

type span struct {
	name   string
	off, n int64
}

// enter is called at the beginning of every operation. It counts the operation, blocks
// if the disk hangs, and returns an error if a failure was requested.
func (f *FS) enter(op Op) error {
	f.mu.Lock()
	f.faults.counts[op.Kind]++
	hook, hung := f.faults.hook, f.faults.hung
	f.mu.Unlock()
	if hung != nil && (op.Kind == Write || op.Kind == Sync || op.Kind == Preallocate) {
		<-hung
	}
	if hook != nil {
		if err := hook(op); err != nil {
			return &fs.PathError{Op: "use", Path: op.Name, Err: err}
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.attached(op.Name); err != nil {
		return err
	}
	for i, x := range f.faults.failing {
		if x.kind == op.Kind && strings.Contains(filepath.ToSlash(op.Name), x.name) {
			f.faults.failing = slices.Delete(f.faults.failing, i, i+1)
			return &fs.PathError{Op: "use", Path: op.Name, Err: x.err}
		}
	}
	return nil
}

// useSpace allocates disk space. It returns false if there is not enough space.
func (x *faults) useSpace(n int64) bool {
	if n <= 0 {
		return true
	}
	if n > x.space {
		return false
	}
	if x.space != math.MaxInt64 {
		x.space -= n
	}
	return true
}

func (x *faults) freeSpace(n int64) {
	if n > 0 && x.space != math.MaxInt64 {
		x.space += n
	}
}

func (x *faults) unreadable(name string, off int64, n int) error {
	for _, s := range x.badSpans {
		if s.off < off+int64(n) && off < s.off+s.n && clean(s.name) == clean(name) {
			return &fs.PathError{Op: "read", Path: name, Err: syscall.EIO}
		}
	}
	return nil
}

// Fail requests an error for the next operation of this kind on a file whose path
// contains the given name. Several calls make several operations fail.
func (f *FS) Fail(kind Kind, name string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.faults.failing = append(f.faults.failing, failing{kind, name, err})
}

// Hook makes the disk call h before every operation. h may block, and an error of h
// becomes the error of the operation. nil removes the hook.
func (f *FS) Hook(h func(Op) error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.faults.hook = h
}

// Hang makes writes and syncs block until the given channel is closed. After Hang(nil),
// later writes and syncs do not block.
func (f *FS) Hang(until <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.faults.hung = until
}

// Space sets how many more bytes files may grow; negative: no limit.
func (f *FS) Space(n int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if n < 0 {
		n = math.MaxInt64
	}
	f.faults.space = n
}

// Unreadable makes reads of these bytes fail, until [FS.Readable] is called.
func (f *FS) Unreadable(name string, off, n int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.faults.badSpans = append(f.faults.badSpans, span{name, off, n})
}

// Readable ends the effect of all calls of Unreadable.
func (f *FS) Readable() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.faults.badSpans = nil
}

// Flip flips the bits of mask in one byte of a file, on the disk and in the cache. It
// returns false if the file has no such byte.
func (f *FS) Flip(name string, off int64, mask byte) bool {
	return f.FlipAll(name, off, []byte{mask})
}

// FlipAll is Flip for consecutive bytes, with a mask for each.
func (f *FS) FlipAll(name string, off int64, masks []byte) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.find(name)
	if n == nil || off < 0 || off+int64(len(masks)) > n.now.size {
		return false
	}
	n.now.flip(masks, off)
	n.durable.flip(masks[:max(0, min(int64(len(masks)), n.durable.size-off))], off)
	return true
}

// Garbage makes crashes leave random bytes in some sectors that were being written,
// instead of only old or new data.
func (f *FS) Garbage(on bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.faults.garbage = on
}

// KeepDirs makes the name of each new directory durable at once.
func (f *FS) KeepDirs(on bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.faults.keepDirs = on
}

// Count returns how many operations of a kind have begun.
func (f *FS) Count(kind Kind) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.faults.counts[kind]
}

// Bytes returns a copy of a file; nil if there is none.
func (f *FS) Bytes(name string) []byte {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.find(name)
	if n == nil || n.dir != nil {
		return nil
	}
	b := make([]byte, n.now.size)
	n.now.read(b, 0)
	return b
}

// Put creates or replaces a file, with the directories above it. All of them are durable.
func (f *FS) Put(name string, b []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := newFile(name)
	n.now.write(b, 0, nil)
	n.durable = n.now.clone()
	f.put(n)
}

func (f *FS) put(n *inode) {
	above := filepath.Dir(n.name)
	if isRoot(n.name) {
		return
	}
	parent := f.find(above)
	if parent == nil || parent.dir == nil {
		parent = newDir(above, 0o700)
	}
	f.put(parent)
	base := filepath.Base(n.name)
	parent.dir.now[base], parent.dir.durable[base] = n, n
}
