// Package library unpacks, compares and renews the copy of Diarchy's library that 'diarchy plugin new' puts into a project.
// A build takes that copy, so a fix in the library reaches a state machine only after a renewal.
//
// Read library.go first: its Copy is a directory that the project commits, as in Python and TypeScript. The library for Go
// has about a thousand files, so a new project commits one archive (archive.go, packed.go).
package library

import (
	"bytes"
	"cmp"
	"errors"
	"os"
	"path/filepath"
)

// dirName is the copy's directory in a project.
const dirName = "diarchy"

// A Copy is the library in a project.
type Copy struct {
	project string
	// files is this binary's library, by paths that begin with dirName.
	files map[string][]byte
}

// In returns a project's copy of a library, or nil if it has none. A link and a checkout are no copies: their owner updates them.
func In(project string, files map[string][]byte) *Copy {
	c := &Copy{project, files}
	if info, err := os.Lstat(c.Dir()); err != nil || !info.IsDir() || c.has(".git") {
		return nil
	}
	for _, manifest := range []string{"__init__.py", "package.json", "go.mod"} {
		if files[dirName+"/"+manifest] != nil && c.has(manifest) {
			return c
		}
	}
	return nil
}

// Dir returns the copy's directory.
func (c *Copy) Dir() string { return filepath.Join(c.project, dirName) }

func (c *Copy) has(name string) bool {
	_, err := os.Lstat(filepath.Join(c.Dir(), name))
	return err == nil
}

// IsCurrent reports whether the copy has each file of the library. Further files, such as caches, do not count, nor do the
// line endings of a checkout on Windows.
func (c *Copy) IsCurrent() bool {
	plain := func(b []byte) []byte { return bytes.ReplaceAll(b, []byte("\r\n"), []byte("\n")) }
	for name, want := range c.files {
		if have, err := os.ReadFile(filepath.Join(c.project, name)); err != nil || !bytes.Equal(plain(have), plain(want)) {
			return false
		}
	}
	return true
}

// Renew replaces the copy. It returns the directory that has the former one, which its owner may have edited. After an
// error the project has its former copy, and Renew can be repeated.
func (c *Copy) Renew() (former string, _ error) {
	aside, err := os.MkdirTemp(c.project, ".diarchy-old-") // the tools of all three languages pass over such a name
	if err != nil {
		return "", err
	}
	staged, former := filepath.Join(aside, "new"), filepath.Join(aside, dirName)
	defer func() {
		if !exists(former) {
			_ = os.RemoveAll(aside)
		}
	}()
	defer os.RemoveAll(staged)
	if err := cmp.Or(writeFiles(staged, c.files, 0o644), os.WriteFile(filepath.Join(aside, ".gitignore"), []byte(ignoreAll), 0o644)); err != nil {
		return "", err
	}
	if libraryMod := c.files[dirName+"/go.mod"]; libraryMod != nil {
		mod, err := raiseRequirements(c.project, libraryMod, c.files[dirName+"/go.sum"])
		if err == nil {
			err = writeMod(c.project, mod)
		}
		if err != nil {
			return "", err
		}
	}
	if err := os.Rename(c.Dir(), former); err != nil {
		return "", err
	}
	if err := os.Rename(filepath.Join(staged, dirName), c.Dir()); err != nil {
		return "", errors.Join(err, os.Rename(former, c.Dir()))
	}
	return aside, nil
}
