// Package storage is the file system under everything that a node stores: the interface
// [FS], the real file system [OS], and functions that make files and directories survive
// a power cut. Package memfs is an FS in memory, which can fail and crash. Package
// journal is the log that both engines keep on an FS.
//
// Audience: authors of engines.
//
// To make a new file durable, a sync of the file is not enough. Its name is durable only
// after a sync of its directory. The same holds for a new directory, and for a name that
// was changed or removed. The methods of an FS sync nothing by themselves. The functions
// [WriteFile], [MkdirAll] and [SyncTree] do.
//
// Read this file first, then durable.go.
package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
)

// FS is a file system. It is safe for concurrent use. Names are paths as filepath.Join
// returns them. A method that package os has too behaves as it does there, and its errors
// match fs.ErrNotExist and fs.ErrExist in the same cases.
type FS interface {
	Files

	Mkdir(dir string, perm fs.FileMode) error
	RemoveAll(name string) error
	Chmod(name string, perm fs.FileMode) error
	Stat(name string) (fs.FileInfo, error)
	Lstat(name string) (fs.FileInfo, error)

	// List returns everything in a directory, sorted by name, as os.ReadDir does.
	List(dir string) ([]fs.DirEntry, error)

	// Free returns how many more bytes can be written to the disk that dir is on, and the
	// size of that disk. ok is false if they are unknown.
	Free(dir string) (free, size uint64, ok bool)
}

// Files is the part of [FS] that a journal needs.
type Files interface {
	// OpenFile takes the flags of os.OpenFile, except O_APPEND and O_SYNC. Only the owner
	// may read and write a new file.
	OpenFile(name string, flag int) (File, error)

	// MkdirAll creates directories that only the owner may use. Unlike the function
	// [MkdirAll], it syncs nothing.
	MkdirAll(dir string) error

	// Remove removes a file or an empty directory.
	Remove(name string) error

	// Rename gives a file or a directory another name in the same directory. A file
	// replaces a file of that name. After a crash it has either the old name or the new one.
	Rename(from, to string) error

	// ReadDir returns the sorted names of the regular files in a directory.
	ReadDir(dir string) ([]string, error)

	// SyncDir makes the names in a directory durable.
	SyncDir(dir string) error

	// Lock creates a file if needed, and locks it until the result is closed or the process
	// ends. The text names the holder to people. If the file is locked already, the error
	// matches [ErrLocked], and should be a [*LockedError].
	Lock(name, text string) (io.Closer, error)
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

// ErrLocked matches the error of Lock if somebody else holds the lock.
var ErrLocked = errors.New("another process is using this directory")

// LockedError says who holds a lock. It matches [ErrLocked].
type LockedError struct {
	Path   string
	Holder string // the text that the holder has passed to Lock
}

func (e *LockedError) Error() string {
	return fmt.Sprintf("%s is held by %s: %v", e.Path, e.Holder, ErrLocked)
}

func (e *LockedError) Unwrap() error { return ErrLocked }

// IsFull reports whether an error says that the disk is full, or a quota used up.
func IsFull(err error) bool {
	return slices.ContainsFunc(errsFull, func(full error) bool { return errors.Is(err, full) })
}
