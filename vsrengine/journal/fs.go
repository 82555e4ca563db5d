package journal

import "io"

// FS is the file system of a journal: [OS], or a file system of package memfs, which
// can simulate failures and crashes. Names are file paths with the separator of the
// operating system, as filepath.Join returns them. Sync makes a file's bytes durable, and
// SyncDir of the file's directory makes the file's name durable.
type FS interface {
	// OpenFile is called with os.O_RDONLY, or with os.O_RDWR and optionally O_CREATE
	// and O_TRUNC.
	OpenFile(name string, flag int) (File, error)
	MkdirAll(dir string) error
	Remove(name string) error
	Rename(from, to string) error
	ReadDir(dir string) ([]string, error) // file names, in ascending order
	SyncDir(dir string) error

	// Lock locks a file exclusively until the result is closed or the process ends. The error
	// is [ErrLocked] if another holder has locked the file. While the file is locked, it
	// contains the given text, which names the holder.
	Lock(name, text string) (io.Closer, error)
}

// A cacheBypasser is a File that can read and write without the page cache. From then on, it should
// write only whole blocks.
type cacheBypasser interface{ bypassCache() }

func bypassCache(f File) {
	if b, ok := f.(cacheBypasser); ok {
		b.bypassCache()
	}
}

// File is an open file. Reads may run concurrently with all other calls. Only one goroutine
// calls WritevAt at a time.
type File interface {
	io.ReaderAt
	io.WriterAt

	// WritevAt writes the buffers one after the other, beginning at off. It keeps no
	// reference to them.
	WritevAt(bufs [][]byte, off int64) (int, error)

	// Sync makes written bytes and the file's size durable, but not necessarily its
	// times.
	Sync() error

	// Uncache drops the range from the page cache, so that the next reads come from the
	// disk. It does nothing for bytes that are not synced, or if the operating system
	// cannot do it.
	Uncache(off, n int64)

	// Preallocate makes the file n bytes long, filled with zeros. The disk space is
	// allocated, so that later writes change no metadata.
	Preallocate(n int64) error

	Truncate(size int64) error
	Size() (int64, error)
	Close() error
}
