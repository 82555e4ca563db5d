// Package memfs has the names of package storage/memfs at their earlier place.
//
// Deprecated: use package github.com/diarchy/diarchy/storage/memfs.
package memfs

import "github.com/diarchy/diarchy/storage/memfs"

// The types of package storage/memfs.
type (
	FS   = memfs.FS
	Kind = memfs.Kind
	Op   = memfs.Op
)

// The kinds of operations.
const (
	Read        = memfs.Read
	Write       = memfs.Write
	Sync        = memfs.Sync
	Open        = memfs.Open
	Remove      = memfs.Remove
	Rename      = memfs.Rename
	SyncDir     = memfs.SyncDir
	Preallocate = memfs.Preallocate
)

// New returns an empty disk on which no crash loses a directory; see [memfs.FS.KeepDirs].
func New() *FS {
	f := memfs.New()
	f.KeepDirs(true)
	return f
}
