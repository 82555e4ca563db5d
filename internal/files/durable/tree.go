package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// SyncTree makes a directory durable: its name, and all files and directories in it. A function
// that was passed to Watch is called for the files too.
func SyncTree(root string) error {
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir():
			return SyncDir(path)
		case d.Type().IsRegular():
			return syncFile(path)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return syncName(root)
}

func syncFile(path string) error {
	if f := watch.Load(); f != nil {
		(*f)(path)
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0) // Windows syncs only files that are open for writing
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
