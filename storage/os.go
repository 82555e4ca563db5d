package storage

import (
	"errors"
	"io"
	"io/fs"
	"os"

	"github.com/diarchy/diarchy/internal/base/files/diskspace"
	"github.com/diarchy/diarchy/internal/base/files/durable"
	"github.com/diarchy/diarchy/internal/base/files/filelock"
)

// OS is the real file system.
var OS FS = osFS{}

type osFS struct{}

func (osFS) OpenFile(name string, flag int) (File, error) {
	f, err := openFile(name, flag)
	if err != nil {
		return nil, err
	}
	return newOSFile(f), nil
}

func (osFS) Mkdir(dir string, perm fs.FileMode) error     { return os.Mkdir(dir, perm) }
func (osFS) MkdirAll(dir string) error                    { return os.MkdirAll(dir, 0o700) }
func (osFS) Remove(name string) error                     { return os.Remove(name) }
func (osFS) RemoveAll(name string) error                  { return os.RemoveAll(name) }
func (osFS) Rename(from, to string) error                 { return os.Rename(from, to) }
func (osFS) Chmod(name string, perm fs.FileMode) error    { return os.Chmod(name, perm) }
func (osFS) Stat(name string) (fs.FileInfo, error)        { return os.Stat(name) }
func (osFS) Lstat(name string) (fs.FileInfo, error)       { return os.Lstat(name) }
func (osFS) List(dir string) ([]fs.DirEntry, error)       { return os.ReadDir(dir) }
func (osFS) Free(dir string) (free, size uint64, ok bool) { return diskspace.Of(dir) }
func (osFS) SyncDir(dir string) error                     { return durable.SyncDir(dir) }

func (osFS) ReadDir(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		if e.Type().IsRegular() {
			names = append(names, e.Name())
		}
	}
	return names, nil // os.ReadDir returns them sorted
}

func (osFS) Lock(name, text string) (io.Closer, error) {
	f, err := filelock.Take(name, text)
	var held *filelock.HeldError
	switch {
	case errors.As(err, &held):
		return nil, &LockedError{Path: held.Path, Holder: held.Holder}
	case err != nil:
		return nil, err
	}
	return f, nil // closing the file releases the lock
}

// fillZeros makes a file n bytes long by writing zeros. If the space were only reserved, the
// first write to each part would also change the file's metadata, and its sync would take longer.
// fillZeros syncs after every fillStep bytes. So a sync of the log, which has to wait for the zeros
// written before it, never waits for many.
func fillZeros(f *os.File, sync func() error, n int64) error {
	if err := f.Truncate(0); err != nil {
		return err
	}
	b := make([]byte, min(n, fillStep))
	for off := int64(0); off < n; off += int64(len(b)) {
		if _, err := f.WriteAt(b[:min(int64(len(b)), n-off)], off); err != nil {
			return err
		}
		if (off+int64(len(b)))%fillStep == 0 {
			if err := sync(); err != nil {
				return err
			}
		}
	}
	return nil
}

// fillStep is the number of bytes between two syncs.
const fillStep = 512 << 10

func sizeOf(f *os.File) (int64, error) {
	st, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return st.Size(), nil
}
