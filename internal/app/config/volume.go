package config

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
)

// dataDirIn chooses the data directory if the environment overrides that of the files. The
// container image names the root of its volume in this way, and a file may name a directory in that
// root. Data stays where it is, so that earlier releases find it too. A new node takes the file's
// directory only if it must refuse the root, because everyone may write to that.
func dataDirIn(root, ofFiles string) string {
	if !isIn(root, ofFiles) || mayHoldNode(root) {
		return root
	}
	info, err := os.Stat(root)
	if err == nil && (mayHoldNode(ofFiles) || info.Mode().Perm()&0o002 != 0 && runtime.GOOS != "windows") {
		return ofFiles
	}
	return root
}

// isIn reports whether dir is directly inside root.
func isIn(root, dir string) bool {
	dir = filepath.Clean(dir)
	return dir != filepath.Clean(root) && dir != "." && filepath.Dir(dir) == filepath.Clean(root)
}

var nodeFiles = []string{"node.json", "node.json.copy", "groups"}

// holdsNode is true only if a directory certainly has one of the files that make a node.
func holdsNode(dir string) bool {
	return slices.ContainsFunc(nodeFiles, func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return err == nil
	})
}

// mayHoldNode is false only if a directory certainly has none of the files that make a node.
func mayHoldNode(dir string) bool {
	for _, name := range nodeFiles {
		if _, err := os.Lstat(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			return true
		}
	}
	return false
}
