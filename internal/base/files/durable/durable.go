// Package durable syncs directories of the real file system. Package storage builds on it.
//
// To make a new file durable, fsync of the file is not enough. The file's name is
// durable only after an fsync of its directory.
package durable

import (
	"fmt"
	"sync/atomic"
)

// SyncDir makes the names in a directory durable. It does nothing on systems and file
// systems that cannot sync a directory.
func SyncDir(dir string) error {
	if f := watch.Load(); f != nil {
		(*f)(dir)
	}
	if err := syncDir(dir); err != nil {
		return fmt.Errorf("sync directory: %w", err)
	}
	return nil
}

var watch atomic.Pointer[func(dir string)]

// Watch is for tests. It makes this package call f before each sync of a directory, until the
// returned function is called. Only one test at a time can use Watch.
func Watch(f func(dir string)) (stop func()) {
	if !watch.CompareAndSwap(nil, &f) {
		panic("durable: two tests use Watch at the same time")
	}
	return func() { watch.Store(nil) }
}
