// Package durable syncs directories and replaces files of the real file system. Package storage builds on it.
//
// To make a new file durable, fsync of the file is not enough. The file's name is
// durable only after an fsync of its directory.
package durable

import (
	"cmp"
	"fmt"
	"os"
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

// WriteFile replaces a file that others may read, such as a report. A crash or a full disk leaves its old or its new
// content. A node's own data is private, and is written with storage.WriteFile.
func WriteFile(name string, content []byte) error {
	temp := name + ".tmp"
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return err
	}
	defer os.Remove(temp)
	_, err = f.Write(content)
	if err = cmp.Or(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(temp, name)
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
