// Package program builds the diarchy program for the tests that start it.
package program

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Flags is the option with which all tests call 'go run' for the program. With another option, the
// go command would link the program again.
const Flags = "-ldflags=-s -w"

// Diarchy builds the program into the given file. It uses 'go run', which caches linked programs,
// so the tests of several packages link only once. The option -exec copies the program instead of
// starting it. The program is built without debugging information, which makes it smaller: when a
// test runs it as a plugin, nodes copy and hash the whole file.
func Diarchy(file string) error { return Build(file, "cmd/diarchy") }

// Build is Diarchy for the program in any directory of the module.
func Build(file, dir string) error {
	if err := NoteSources(); err != nil {
		return fmt.Errorf("build %s: %w", dir, err)
	}
	link := exec.Command("go", "run", Flags, "-exec", "cp", "github.com/diarchy/diarchy/"+dir, file)
	if out, err := link.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", dir, err, out)
	}
	return nil
}

// NoteSources makes 'go test' run the test again, instead of showing the cached result, after
// any file of the module has changed. 'go test' notices changes only in files and directories
// that the test's own process opens, and the program is built by another process. So
// NoteSources opens every directory of the module. For a directory, 'go test' compares the sizes
// and modification times of the files in it.
func NoteSources() error {
	root, err := Root()
	if err != nil {
		return err
	}
	return filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && path != root && Foreign(d) {
			return filepath.SkipDir
		}
		return err
	})
}

// Foreign reports whether an entry is a directory that other programs fill: a hidden one, npm's, or make's. Tests that
// walk the module skip those.
func Foreign(d fs.DirEntry) bool {
	name := d.Name()
	return d.IsDir() && (name == "node_modules" || name == "bin" || strings.HasPrefix(name, ".") && name != "." && name != "..")
}

// Root returns the module's directory, for the tests of any package.
func Root() (string, error) {
	at, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for {
		if _, err := os.Stat(filepath.Join(at, "internal", "testkit", "program")); err == nil {
			return at, nil
		}
		if at == filepath.Dir(at) {
			return "", errors.New("no directory above this one has internal/testkit/program")
		}
		at = filepath.Dir(at)
	}
}
