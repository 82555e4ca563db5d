package config

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
)

// ExpandHome replaces a leading ~ in a path by the home directory, as no shell does in a file or after
// "--flag=". A path that exists as it is written stays.
func ExpandHome(path string) (string, error) { return expandUnless(exists, path) }

// ExpandDataDir is ExpandHome for a data directory. It stays as it is written if it may hold a node.
func ExpandDataDir(path string) (string, error) { return expandUnless(MayHoldNode, path) }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func expandUnless(inUse func(string) bool, path string) (string, error) {
	rest, found := strings.CutPrefix(path, "~")
	if !found || inUse(path) {
		return path, nil
	}
	home, err := os.UserHomeDir()
	switch {
	case rest != "" && !os.IsPathSeparator(rest[0]):
		return path, errors.New("begins with ~NAME, which is not expanded: write the whole path")
	case err != nil:
		return path, errors.New("begins with ~, but the home directory is not known: write the whole path")
	}
	return filepath.Join(home, rest), nil
}
