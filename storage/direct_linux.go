package storage

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/diarchy/diarchy/storage/internal/optional"
)

// The segments of the log use direct I/O (O_DIRECT). Every write is synced at once and hardly ever
// read, so the page cache would only cost CPU time and displace other programs' data. Reads are
// direct too, because Linux does not promise that the cache stays coherent with direct writes.
//
// Direct I/O needs positions, lengths and memory that are aligned to blocks. The log writes only
// whole blocks. Its bytes are copied to and from aligned buffers (aligned_linux.go). Reads and writes
// that are longer than a buffer are split.

const block = optional.Block

// BypassCache implements optional.CacheBypasser. If the file system has no direct I/O, the file goes on
// using the cache.
func (f *osFile) BypassCache() { f.direct.Store(f.setDirect(true) == nil) }

func (f *osFile) setDirect(on bool) error {
	return f.control(func(fd int) error {
		flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
		if err != nil {
			return err
		}
		if flags &^= unix.O_DIRECT; on {
			flags |= unix.O_DIRECT
		}
		_, err = unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags)
		return err
	})
}

// control calls a function with the file's descriptor, again if it is interrupted. The descriptor stays
// open meanwhile: the janitor may close a segment while another goroutine reads it.
func (f *osFile) control(call func(fd int) error) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	closed := raw.Control(func(fd uintptr) {
		for err = unix.EINTR; errors.Is(err, unix.EINTR); {
			err = call(int(fd))
		}
	})
	return errors.Join(closed, err)
}

// fellBack reports whether a direct read or write must be repeated, because the file uses the cache
// from now on. That happens if the system has refused the alignment, as for a disk with larger blocks.
func (f *osFile) fellBack(err error) bool {
	if !errors.Is(err, unix.EINVAL) || f.setDirect(false) != nil {
		return false
	}
	f.direct.Store(false)
	return true
}

// ReadAt implements File.
func (f *osFile) ReadAt(p []byte, off int64) (int, error) {
	if f.direct.Load() {
		if n, err := f.readDirect(p, off); !f.fellBack(err) {
			return n, err
		}
	}
	return f.File.ReadAt(p, off)
}

// readDirect reads the blocks that contain the wanted bytes.
func (f *osFile) readDirect(p []byte, off int64) (done int, err error) {
	skipped := int(off % block)
	buf := takeAligned(skipped + len(p))
	defer buf.release()
	for off -= int64(skipped); done < len(p); skipped = 0 {
		b := buf.bytes[:min((skipped+len(p)-done+block-1)/block*block, len(buf.bytes))]
		n, err := f.readOnce(b, off)
		done += copy(p[done:], b[min(skipped, n):n])
		if err == nil && done < len(p) && (n == 0 || n%block != 0) {
			err = io.EOF
		}
		if err != nil {
			return done, err
		}
		off += int64(n)
	}
	return done, nil
}

// readOnce is one system call. Unlike os.File.ReadAt, it does not read again at the end of the file,
// where the position may not be aligned.
func (f *osFile) readOnce(b []byte, off int64) (n int, err error) {
	err = f.control(func(fd int) (err error) {
		n, err = unix.Pread(fd, b, off)
		return err
	})
	if err != nil {
		return 0, &os.PathError{Op: "read", Path: f.Name(), Err: err}
	}
	return n, nil
}

// WriteAt implements File.
func (f *osFile) WriteAt(p []byte, off int64) (int, error) {
	if f.direct.Load() {
		return f.WritevAt([][]byte{p}, off)
	}
	return f.File.WriteAt(p, off)
}

// writeDirect writes the buffers one after the other.
func (f *osFile) writeDirect(bufs [][]byte, off int64) (done int, err error) {
	total := 0
	for _, b := range bufs {
		total += len(b)
	}
	buf := takeAligned(total)
	defer buf.release()
	filled := 0
	for _, b := range bufs {
		for len(b) > 0 {
			n := copy(buf.bytes[filled:], b)
			if b, filled = b[n:], filled+n; filled < len(buf.bytes) && done+filled < total {
				continue
			}
			n, err := f.File.WriteAt(buf.bytes[:filled], off+int64(done))
			if done, filled = done+n, 0; err != nil {
				return done, err
			}
		}
	}
	return done, nil
}
