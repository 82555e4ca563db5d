// Package durable creates files and directories that survive a power failure.
//
// To make a new file durable, fsync of the file is not enough. The file's name is
// durable only after an fsync of its directory.
package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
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

// WriteFile replaces a file. After a crash the file has either its old or its new
// content. When WriteFile returns nil, the new content is durable. It first writes to
// path + ".tmp", so only one caller at a time may write the same path.
func WriteFile(path string, content []byte, perm fs.FileMode) error {
	tmp := path + ".tmp"
	if err := writeSynced(tmp, content, perm); err != nil {
		_ = os.Remove(tmp) // remove the incomplete file, because the disk may be full
		return err
	}
	if err := os.Rename(tmp, path); err != nil {
		_ = os.Remove(tmp)
		return err
	}
	return SyncDir(filepath.Dir(path))
}

func writeSynced(path string, content []byte, perm fs.FileMode) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, perm)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// MkdirAll is like os.MkdirAll, but also makes the directories' names durable. It syncs the
// name of an existing directory too, because the process that created the directory may
// have been killed before the sync.
func MkdirAll(dir string, perm fs.FileMode) error {
	if isDir(dir) {
		return syncName(dir)
	}
	if parent := filepath.Dir(dir); parent != dir {
		if err := MkdirAll(parent, perm); err != nil {
			return err
		}
	}
	if err := os.Mkdir(dir, perm); err != nil && !isDir(dir) {
		return err
	}
	return syncName(dir)
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// syncName makes a directory's own name durable. If this process may not read the parent
// directory, it syncs the directory itself. Common file systems then write the directory's
// name as well.
func syncName(dir string) error {
	err := SyncDir(filepath.Dir(dir))
	if errors.Is(err, fs.ErrPermission) {
		return SyncDir(dir)
	}
	return err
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
