// Package faultfs injects the faults of a failing disk into the files of journals and of the shared log.
package faultfs

import (
	"errors"
	"io/fs"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/internal/optional"
)

// Faults is journal.Faults.
type Faults interface {
	Store() error
	Sync() error
}

// Wrap returns fsys with these faults.
func Wrap(fsys storage.Files, faults Faults) storage.Files { return &faultyFS{fsys, faults} }

type faultyFS struct {
	storage.Files
	faults Faults
}

func (f *faultyFS) OpenFile(name string, flag int) (storage.File, error) {
	file, err := f.Files.OpenFile(name, flag)
	if err != nil {
		return nil, err
	}
	return &faultyFile{File: file, faults: f.faults}, nil
}

func (f *faultyFS) SyncDir(dir string) error {
	if err := f.faults.Sync(); err != nil {
		return err
	}
	return f.Files.SyncDir(dir)
}

func (f *faultyFS) AvoidCopies(dir string) {
	if a, ok := f.Files.(optional.CopyAvoider); ok {
		a.AvoidCopies(dir)
	}
}

func (f *faultyFS) Overwrites(name string) optional.Overwriting {
	if a, ok := f.Files.(optional.CopyAvoider); ok {
		return a.Overwrites(name)
	}
	return optional.InPlace
}

type faultyFile struct {
	storage.File
	faults Faults
}

// WriteAt needs new disk space only if the file grows.
func (f *faultyFile) WriteAt(p []byte, off int64) (int, error) {
	if err := f.faults.Store(); err != nil {
		if size, sizeErr := f.Size(); sizeErr != nil || off+int64(len(p)) > size {
			return 0, err
		}
	}
	return f.File.WriteAt(p, off)
}

// WritevAt always counts as a write that needs new disk space, because it writes the
// log.
func (f *faultyFile) WritevAt(bufs [][]byte, off int64) (int, error) {
	if err := f.faults.Store(); err != nil {
		return 0, err
	}
	return f.File.WritevAt(bufs, off)
}

func (f *faultyFile) Preallocate(n int64) error {
	if err := f.faults.Store(); err != nil {
		return err
	}
	return f.File.Preallocate(n)
}

func (f *faultyFile) Reserve(n int64) error {
	r, ok := f.File.(optional.Reserver)
	if !ok {
		return optional.ErrCannotReserve
	}
	if err := f.faults.Store(); err != nil {
		return err
	}
	return r.Reserve(n)
}

func (f *faultyFile) WriteZeros(off, n int64) error {
	return f.File.(optional.Reserver).WriteZeros(off, n)
}

func (f *faultyFile) BypassCache() { optional.BypassCache(f.File) }

func (f *faultyFile) Sync() error {
	if err := f.faults.Sync(); err != nil {
		return err
	}
	return f.File.Sync()
}

// Stat is for storage.CheckName.
func (f *faultyFile) Stat() (fs.FileInfo, error) {
	if s, ok := f.File.(interface{ Stat() (fs.FileInfo, error) }); ok {
		return s.Stat()
	}
	return nil, errors.ErrUnsupported
}
