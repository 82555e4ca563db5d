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

// expandHomes expands the settings that are paths.
func (c *Config) expandHomes(ps *Problems) {
	for _, s := range nodeSettings {
		var err error
		switch path, _ := s.into(c).(*string); {
		case s.path == "data_dir":
			*path, err = expandUnless(mayHoldNode, *path)
		case s.path == "backup.to", strings.HasSuffix(s.path, "_file"):
			*path, err = ExpandHome(*path)
		}
		if err != nil {
			ps.warn(c.where[s.path], "%s %s", s.path, err) // no error, because the path works as it is written
		}
	}
	for i := range c.Plugins {
		c.Plugins[i].Path, _ = ExpandHome(c.Plugins[i].Path) // after an error, Check finds that there is no such file
	}
}
