package storage

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// WriteFile replaces a file. After a crash the file has either its old or its new
// content. When WriteFile returns nil, the new content is durable. It first writes to
// name + ".tmp", so only one caller at a time may write the same name.
func WriteFile(fsys FS, name string, content []byte) error {
	tmp := name + ".tmp"
	err := writeSynced(fsys, tmp, content)
	if err == nil {
		err = fsys.Rename(tmp, name)
	}
	if err != nil {
		_ = fsys.Remove(tmp) // remove the incomplete file, because the disk may be full
		return err
	}
	return fsys.SyncDir(filepath.Dir(name))
}

func writeSynced(fsys FS, name string, content []byte) error {
	f, err := fsys.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(content, 0)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// MkdirAll is like os.MkdirAll, but also makes the directories' names durable. It syncs the
// name of an existing directory too, because the process that created the directory may
// have been killed before the sync.
func MkdirAll(fsys FS, dir string, perm fs.FileMode) error {
	dir = filepath.Clean(dir) // with a separator at its end, dir would be its own parent
	if isDir(fsys, dir) {
		return syncName(fsys, dir)
	}
	if parent := filepath.Dir(dir); parent != dir {
		if err := MkdirAll(fsys, parent, perm); err != nil {
			return err
		}
	}
	if err := fsys.Mkdir(dir, perm); err != nil && !isDir(fsys, dir) {
		return err
	}
	return syncName(fsys, dir)
}

func isDir(fsys FS, name string) bool {
	info, err := fsys.Stat(name)
	return err == nil && info.IsDir()
}

// syncName makes a directory's own name durable. If this process may not read the parent
// directory, it syncs the directory itself. Common file systems then write the directory's
// name as well.
func syncName(fsys FS, dir string) error {
	err := fsys.SyncDir(filepath.Dir(dir))
	if errors.Is(err, fs.ErrPermission) {
		return fsys.SyncDir(dir)
	}
	return err
}

// SyncTree makes a directory durable: its name, and all files and directories in it.
func SyncTree(fsys FS, root string) error {
	err := WalkDir(fsys, root, func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir():
			return fsys.SyncDir(name)
		case d.Type().IsRegular():
			return syncFile(fsys, name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return syncName(fsys, root)
}

func syncFile(fsys FS, name string) error {
	f, err := fsys.OpenFile(name, os.O_WRONLY) // Windows syncs only files that are open for writing
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
