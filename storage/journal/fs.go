package journal

import (
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/internal/faultfs"
)

type (
	// FS is the file system of a journal. Every [storage.FS] is one.
	FS = storage.Files
	// File is an open file.
	File = storage.File
)

// Faults simulates a failing disk. Store is called before each write that needs new
// disk space, Sync before each sync. If one of them returns an error, the write or sync
// fails with that error.
type Faults interface {
	Store() error
	Sync() error
}

// WithFaults returns fsys with these faults.
func WithFaults(fsys FS, faults Faults) FS { return faultfs.Wrap(fsys, faults) }
