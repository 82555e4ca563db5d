package config

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

var nodeFiles = []string{"node.json", "node.json.copy", "groups"}

// HoldsNode is true only if a directory certainly has one of the files that make a node.
func HoldsNode(dir string) bool {
	return slices.ContainsFunc(nodeFiles, func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return err == nil
	})
}

// MayHoldNode is false only if a directory certainly has none of the files that make a node.
func MayHoldNode(dir string) bool {
	for _, name := range nodeFiles {
		if _, err := os.Lstat(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			return true
		}
	}
	return false
}
