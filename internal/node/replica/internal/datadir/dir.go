package datadir

import (
	"io/fs"
	"path/filepath"

	"github.com/diarchy/diarchy/storage"
)

// A Dir is a replica's directory on some file system.
type Dir struct {
	FS   storage.FS
	Root string
}

// Path returns the path of a name in the directory.
func (d Dir) Path(name string) string { return filepath.Join(d.Root, name) }

// OSPath returns a path for a state machine or an operator, who can reach only the file system of the operating system.
// It returns "" if the replica is on another one.
func (d Dir) OSPath(path string) string {
	if d.FS != storage.OS {
		return ""
	}
	return path
}

// BytesIn adds up the files in a directory. It leaves out those that vanish meanwhile.
func (d Dir) BytesIn(dir string) (bytes int64) {
	_ = storage.WalkDir(d.FS, dir, func(_ string, e fs.DirEntry, err error) error { // the function returns no error
		if err == nil && !e.IsDir() {
			if info, err := e.Info(); err == nil {
				bytes += info.Size()
			}
		}
		return nil
	})
	return bytes
}
