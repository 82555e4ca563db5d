package python

import (
	"archive/zip"
	"bytes"
	_ "embed"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

//go:embed launcher.py
var launcher []byte

func exists(parts ...string) bool {
	_, err := os.Stat(filepath.Join(parts...))
	return err == nil
}

var projectName = regexp.MustCompile(`(?m)^\[project\].*\n(?:(?:[^\[\n].*)?\n)*?name\s*=\s*["'](\w[\w.-]*)["']`)

// Name returns the name in a project's pyproject.toml, or else that of its directory.
func Name(dir string) string {
	text, _ := os.ReadFile(filepath.Join(dir, "pyproject.toml"))
	if m := projectName.FindSubmatch(text); m != nil {
		return string(m[1])
	}
	return filepath.Base(dir)
}

// Pack returns a project as one program for the interpreter at the given path: a zip application with
// the project's modules, but not its tests. It adds [Package] unless the project has its own copy. Equal
// files give equal bytes.
func Pack(dir, interpreter string) ([]byte, error) {
	if !path.IsAbs(interpreter) || strings.ContainsAny(interpreter, " \t\r\n") {
		return nil, fmt.Errorf("the interpreter %q cannot follow \"#!\": expected an absolute path without spaces, such as /usr/bin/python3", interpreter)
	}
	files := map[string][]byte{}
	if !exists(dir, "diarchy", "__init__.py") {
		files = Package()
	}
	if err := addModules(files, os.DirFS(dir), "."); err != nil {
		return nil, fmt.Errorf("read the project in %s: %w", dir, err)
	}
	files["__main__.py"] = launcher
	for _, name := range slices.Collect(maps.Keys(files)) {
		for at := path.Dir(name); at != "."; at = path.Dir(at) {
			files[at+"/"] = nil // Python needs it to find a package without __init__.py
		}
	}
	return archive("#!"+interpreter+"\n", files)
}

var notShipped = regexp.MustCompile(`^(\..*|tests|__pycache__|conftest\.py|test_.*\.py|.*_test\.py)$`)

// addModules follows symbolic links, as Python does.
func addModules(files map[string][]byte, project fs.FS, dir string) error {
	entries, err := fs.ReadDir(project, dir)
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		if _, notVenv := fs.Stat(project, name+"/pyvenv.cfg"); notVenv == nil || notShipped.MatchString(e.Name()) {
			continue
		}
		switch info, _ := fs.Stat(project, name); {
		case err != nil:
		case info != nil && info.IsDir():
			err = addModules(files, project, name)
		case path.Ext(name) == ".py":
			files[name], err = fs.ReadFile(project, name)
		}
	}
	return err
}

// archive does not compress, because that may give other bytes with another version of Go.
func archive(prefix string, files map[string][]byte) ([]byte, error) {
	out := bytes.NewBufferString(prefix)
	z := zip.NewWriter(out)
	z.SetOffset(int64(len(prefix)))
	for _, name := range slices.Sorted(maps.Keys(files)) {
		w, err := z.CreateHeader(&zip.FileHeader{Name: name, Modified: time.Date(1980, 1, 1, 0, 0, 0, 0, time.UTC)})
		if err == nil {
			_, err = w.Write(files[name])
		}
		if err != nil {
			return nil, err
		}
	}
	err := z.Close()
	return out.Bytes(), err
}
