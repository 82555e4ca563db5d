package replica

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

// A tempFile is written within a TempBudget, and then read or kept. One goroutine uses it, and must call
// the method "remove" in the end. The budget may remove a download earlier, from any goroutine.
type tempFile struct {
	budget *TempBudget
	kind   tempKind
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
func (f *tempFile) do(call func() error) error {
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

func (f *tempFile) Write(b []byte) (n int, err error) {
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

// blame returns the file's own failure in place of an error, so that a full disk is not reported as damaged
// input or as a fault of the machine.
func (f *tempFile) blame(err error) error {
	if err == nil {
		return nil
	}
	return cmp.Or(f.do(func() error { return nil }), err)
}

// rewind ends the writing.
func (f *tempFile) rewind() error {
	f.slowAt.Store(new(time.Now().Add(slowAfter)))
	return f.do(func() error {
		_, err := f.stream.Seek(0, io.SeekStart)
		return err
	})
}

// Read may be called after the method "rewind".
func (f *tempFile) Read(b []byte) (n int, err error) {
	err = f.do(func() (err error) {
		n, err = f.stream.Read(b)
		return err
	})
	f.slowAt.Store(new(f.slowAt.Load().Add(time.Duration(n) * time.Second / slowBytesPerSec)))
	return n, err
}

func (f *tempFile) isSlow() bool {
	at := f.slowAt.Load()
	return at != nil && time.Now().After(*at)
}

// keepAs gives the file a name under which it stays, durably.
func (f *tempFile) keepAs(path string) error {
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

// remove leaves what it cannot remove to the replica's next start.
func (f *tempFile) remove() { f.end(fs.ErrClosed) }

// lose is called under budget.mu, when the file leaves the budget's list.
func (f *tempFile) lose(why error) loser {
	f.lost = why
	return loser{f, why}
}

func (f *tempFile) end(why error) {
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
