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

	"github.com/diarchy/diarchy/internal/base/files/textfile"
	"github.com/diarchy/diarchy/internal/base/system/shebang"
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
	text, _ := textfile.Read(filepath.Join(dir, "pyproject.toml"), 1<<20)
	if m := projectName.FindStringSubmatch(text); m != nil {
		return m[1]
	}
	return filepath.Base(dir)
}

// Pack returns a project as one program for the interpreter at the given path: a zip application with
// machine.py, the modules and packages that it imports, and their data files, but no tests. It adds [Package]
// unless the project has its own copy. Equal files give equal bytes.
func Pack(dir, interpreter string) ([]byte, error) {
	return pack(dir, interpreter, func(map[string][]byte) error { return nil })
}

// pack lets a function add to the project's files.
func pack(dir, interpreter string, addMore func(files map[string][]byte) error) ([]byte, error) {
	header, err := shebang.Command{Interpreter: interpreter}.Header()
	if err != nil {
		return nil, fmt.Errorf("%w, such as /usr/bin/python3", err)
	}
	files := map[string][]byte{}
	if !exists(dir, "diarchy", "__init__.py") {
		files = Package()
	}
	if err := addImported(files, os.DirFS(dir)); err != nil {
		return nil, fmt.Errorf("read the project in %s: %w", dir, err)
	}
	if err := addMore(files); err != nil {
		return nil, err
	}
	files["__main__.py"] = launcher
	if names := toUnpack(files); len(names) > 0 {
		files[unpackList] = []byte(strings.Join(names, "\n"))
	}
	for _, name := range slices.Collect(maps.Keys(files)) {
		for at := path.Dir(name); at != "."; at = path.Dir(at) {
			files[at+"/"] = nil // Python needs it to find a package without __init__.py
		}
	}
	return archive(header, files)
}

// Contents returns the sorted paths of the files that [Pack] has put into a program.
func Contents(program []byte) (paths []string) {
	z, err := zip.NewReader(bytes.NewReader(program), int64(len(program)))
	if err != nil {
		return nil
	}
	for _, f := range z.File {
		if f.Name != "__main__.py" && f.Name != unpackList && !strings.HasSuffix(f.Name, "/") {
			paths = append(paths, f.Name)
		}
	}
	return paths
}

// addImported adds machine.py, the project's modules and packages that it or the files import, and what those import in turn.
func addImported(files map[string][]byte, project fs.FS) error {
	rest, err := fs.ReadDir(project, ".")
	if err != nil {
		return err
	}
	rest = slices.DeleteFunc(rest, func(e fs.DirEntry) bool { return e.Name() == "__main__.py" })
	wanted := imports{names: map[string]bool{"machine": true, "diarchy": true}} // what the launcher imports
	for added := maps.Clone(files); ; maps.Copy(files, added) {
		for name, source := range added {
			if path.Ext(name) == ".py" {
				wanted.read(name, source)
			}
		}
		clear(added)
		var later []fs.DirEntry
		for _, e := range rest {
			if !wanted.has(strings.TrimSuffix(e.Name(), ".py")) {
				later = append(later, e)
			} else if err := add(added, project, e.Name(), false); err != nil {
				return err
			}
		}
		if rest = later; len(added) == 0 {
			return nil
		}
	}
}

var notShipped = regexp.MustCompile(`^(\..*|tests|__pycache__|node_modules|conftest\.py|test_.*\.py|.*_test\.py|.*\.py[ci]|.*~)$`)

// add adds a module, or a directory with all its modules. In a package it adds data files too. It follows
// symbolic links, as Python does.
func add(files map[string][]byte, project fs.FS, name string, inPackage bool) (err error) {
	has := func(file string) bool {
		_, err := fs.Stat(project, name+"/"+file)
		return err == nil
	}
	switch info, _ := fs.Stat(project, name); {
	case notShipped.MatchString(path.Base(name)), has("pyvenv.cfg"):
	case info != nil && info.IsDir():
		entries, err := fs.ReadDir(project, name)
		inPackage = inPackage || has("__init__.py")
		for i := 0; err == nil && i < len(entries); i++ {
			err = add(files, project, name+"/"+entries[i].Name(), inPackage)
		}
		return err
	case path.Ext(name) == ".py", inPackage && info != nil && info.Mode().IsRegular():
		files[name], err = fs.ReadFile(project, name)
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
