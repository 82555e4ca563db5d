package staging

import (
	"cmp"
	"io"
	"io/fs"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/storage"
)

// A File is written within a Budget, and then read or kept. One goroutine uses it, and must call
// Remove in the end. The budget may remove a download earlier, from any goroutine.
type File struct {
	budget *Budget
	kind   Kind
	fs     storage.FS

	// Under budget.mu:
	size int64
	lost error // why the budget has taken it out

	slowAt atomic.Pointer[time.Time] // unless more is read until then; nil while it is written

	mu      sync.Mutex
	stream  *storage.Stream
	failure error // the first; also set once the file is removed
	removed bool
}

// do calls the disk, unless the file has failed before.
func (f *File) do(call func() error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failure != nil {
		return f.failure
	}
	err := call()
	if err != io.EOF {
		f.failure = err
	}
	return err
}

// Write fails if the budget has no room.
func (f *File) Write(b []byte) (n int, err error) {
	refusal := f.budget.grow(f, int64(len(b)))
	err = f.do(func() (err error) {
		if refusal != nil {
			return refusal
		}
		n, err = f.stream.Write(b)
		return err
	})
	return n, err
}

// Blame returns the file's own failure in place of an error, so that a full disk is not reported as damaged
// input or as a fault of the machine.
func (f *File) Blame(err error) error {
	if err == nil {
		return nil
	}
	return cmp.Or(f.do(func() error { return nil }), err)
}

// Rewind ends the writing.
func (f *File) Rewind() error {
	f.slowAt.Store(new(time.Now().Add(slowAfter)))
	return f.do(func() error {
		_, err := f.stream.Seek(0, io.SeekStart)
		return err
	})
}

// Read may be called after Rewind.
func (f *File) Read(b []byte) (n int, err error) {
	err = f.do(func() (err error) {
		n, err = f.stream.Read(b)
		return err
	})
	f.slowAt.Store(new(f.slowAt.Load().Add(time.Duration(n) * time.Second / slowBytesPerSec)))
	return n, err
}

// ReadAt needs no Rewind. A file that is read only in this way never counts as slow.
func (f *File) ReadAt(b []byte, off int64) (n int, err error) {
	err = f.do(func() (err error) {
		n, err = f.stream.ReadAt(b, off)
		return err
	})
	return n, err
}

func (f *File) isSlow() bool {
	at := f.slowAt.Load()
	return f.kind.makesWay() || at != nil && time.Now().After(*at)
}

// KeepAs gives the file a name under which it stays, durably.
func (f *File) KeepAs(path string) error {
	return f.do(func() error {
		if err := cmp.Or(f.stream.Sync(), f.stream.Close()); err != nil {
			return err
		}
		if err := f.fs.Rename(f.stream.Name(), path); err != nil {
			return err
		}
		return f.fs.SyncDir(filepath.Dir(path))
	})
}

// Remove leaves what it cannot remove to the replica's next start.
func (f *File) Remove() { f.end(fs.ErrClosed) }

func (f *File) end(why error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.removed {
		return
	}
	f.removed, f.failure = true, cmp.Or(f.failure, why)
	_ = f.stream.Close()
	_ = f.fs.Remove(f.stream.Name())
	f.budget.release(f)
}
