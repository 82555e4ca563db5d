package storage

import (
	"errors"
	"io"
	"os"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/diarchy/diarchy/storage/internal/optional"
)

// osFile writes with pwritev and syncs with fdatasync.
type osFile struct {
	*os.File
	fd     int
	iovs   []unix.Iovec // reused by each call
	direct atomic.Bool  // the file bypasses the page cache (direct_linux.go)
}

func newOSFile(f *os.File) File { return &osFile{File: f, fd: int(f.Fd())} }

// WritevAt implements File.
func (f *osFile) WritevAt(bufs [][]byte, off int64) (int, error) {
	if f.direct.Load() {
		if n, err := f.writeDirect(bufs, off); !f.fellBack(err) {
			return n, err
		}
	}
	return f.writeCached(bufs, off)
}

// writeCached does the same system call as x/sys's Pwritev, but reuses the list of buffers, which
// Pwritev allocates for each call.
func (f *osFile) writeCached(bufs [][]byte, off int64) (int, error) {
	done := 0
	for len(bufs) > 0 {
		n, err := f.pwritev(bufs, off+int64(done))
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return done, &os.PathError{Op: "pwritev", Path: f.Name(), Err: err}
		}
		if n == 0 {
			return done, &os.PathError{Op: "pwritev", Path: f.Name(), Err: io.ErrShortWrite}
		}
		done += n
		if bufs = skip(bufs, n); len(bufs) > 0 && len(bufs[0]) == 0 {
			bufs = bufs[1:]
		}
	}
	return done, nil
}

// skip drops the first n bytes. If a buffer was written in part, its rest goes into a
// new list, because bufs belongs to the caller.
func skip(bufs [][]byte, n int) [][]byte {
	for len(bufs) > 0 && n >= len(bufs[0]) {
		n -= len(bufs[0])
		bufs = bufs[1:]
	}
	if n > 0 {
		bufs = append([][]byte{bufs[0][n:]}, bufs[1:]...)
	}
	return bufs
}

func (f *osFile) pwritev(bufs [][]byte, off int64) (int, error) {
	f.iovs = f.iovs[:0]
	for _, b := range bufs {
		if len(b) == 0 {
			continue
		}
		v := unix.Iovec{Base: unsafe.SliceData(b)}
		v.SetLen(len(b))
		f.iovs = append(f.iovs, v)
	}
	if len(f.iovs) == 0 {
		return 0, nil
	}
	// The system call takes the low and the high half of the offset as two arguments. On
	// 64-bit systems the first argument holds the whole offset, and the kernel ignores the
	// second.
	n, _, errno := unix.Syscall6(unix.SYS_PWRITEV, uintptr(f.fd), uintptr(unsafe.Pointer(&f.iovs[0])), uintptr(len(f.iovs)),
		uintptr(off), uintptr(uint64(off)>>32), 0)
	clear(f.iovs)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

// Sync implements File.
func (f *osFile) Sync() error {
	for {
		err := unix.Fdatasync(f.fd)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return &os.PathError{Op: "fdatasync", Path: f.Name(), Err: err}
		}
		return nil
	}
}

// Uncache implements File.
func (f *osFile) Uncache(off, n int64) { _ = unix.Fadvise(f.fd, off, n, unix.FADV_DONTNEED) }

// Preallocate implements File.
func (f *osFile) Preallocate(n int64) error { return fillZeros(f.File, f.Sync, n) }

// Reserve implements optional.Reserver.
func (f *osFile) Reserve(n int64) error {
	for {
		err := unix.Fallocate(f.fd, 0, 0, n)
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case IsFull(err):
			return &os.PathError{Op: "fallocate", Path: f.Name(), Err: err}
		case err != nil:
			return optional.ErrCannotReserve // file systems that cannot do it return different errors
		}
		return nil
	}
}

// WriteZeros implements optional.Reserver.
func (f *osFile) WriteZeros(off, n int64) error {
	for end := off + n; off < end; off += int64(len(zeroBytes)) {
		if _, err := f.WriteAt(zeroBytes[:min(end-off, int64(len(zeroBytes)))], off); err != nil {
			return err
		}
	}
	const writeAndWait = unix.SYNC_FILE_RANGE_WAIT_BEFORE | unix.SYNC_FILE_RANGE_WRITE | unix.SYNC_FILE_RANGE_WAIT_AFTER
	return unix.SyncFileRange(f.fd, off, n, writeAndWait)
}

var zeroBytes [128 << 10]byte

// Size implements File.
func (f *osFile) Size() (int64, error) { return sizeOf(f.File) }
