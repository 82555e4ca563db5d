// Package shorttemp makes temporary directories that can hold the Unix sockets of plugins. A socket's
// path has at most 103 bytes on macOS, where TMPDIR alone takes 48 of them.
package shorttemp

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
)

// prefixBytesMax leaves room for a random suffix, the directories of a node, and a plugin's socket.
const prefixBytesMax = 103 - len("4294967295") - len("/0-99/n99/data/run") - len("/p999/s999999/plugin4294967295")

// Parents returns the directories in which Mkdir may create one with the given prefix, the preferred
// one first. A container without /tmp, or with a read-only one, still has /dev/shm.
func Parents(prefix string) []string {
	switch usual := filepath.Clean(os.TempDir()); {
	case runtime.GOOS == "windows": // plugins use TCP there
		return []string{usual}
	case len(filepath.Join(usual, prefix)) > prefixBytesMax:
		return []string{"/tmp", usual, "/dev/shm"}
	default:
		return []string{usual, "/dev/shm"}
	}
}

// Mkdir is os.MkdirTemp in the first of Parents that allows it. The caller removes the directory.
func Mkdir(prefix string) (string, error) { return mkdirIn(Parents(prefix), prefix) }

func mkdirIn(parents []string, prefix string) (string, error) {
	var errs []error
	for _, parent := range parents {
		dir, err := os.MkdirTemp(parent, prefix)
		if err == nil {
			return dir, nil
		}
		errs = append(errs, err)
	}
	return "", fmt.Errorf("%w; set TMPDIR to a directory that this user can write", errors.Join(errs...))
}
