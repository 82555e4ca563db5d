package storage

import (
	"errors"
	"io/fs"
	"path/filepath"
)

// WalkDir is filepath.WalkDir on a file system.
func WalkDir(fsys FS, root string, visit fs.WalkDirFunc) error {
	return fs.WalkDir(tree{fsys, root}, ".", func(name string, d fs.DirEntry, err error) error {
		return visit(filepath.Join(root, name), d, err)
	})
}

// tree is a directory, with the methods that fs.WalkDir calls.
type tree struct {
	fsys FS
	root string
}

func (t tree) Open(string) (fs.File, error) { return nil, errors.ErrUnsupported }

func (t tree) Stat(name string) (fs.FileInfo, error) {
	return t.fsys.Lstat(filepath.Join(t.root, name))
}

func (t tree) ReadDir(name string) ([]fs.DirEntry, error) {
	return t.fsys.List(filepath.Join(t.root, name))
}
