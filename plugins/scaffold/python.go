package scaffold

import (
	"bytes"
	"cmp"
	"embed"
	"maps"
	"path/filepath"
)

//go:embed python/*.py python/pyproject.toml python/README.md python/.gitignore
var pythonProject embed.FS

// NewPython is like New, for a project in Python. Of the options it uses Name and Dir. The project gets a
// copy of the given files, which are the package "diarchy".
func NewPython(o Options, library map[string][]byte) (dir string, err error) {
	if err := checkName(o.Name); err != nil {
		return "", err
	}
	template, err := pythonProject.ReadDir("python")
	if err != nil {
		return "", err
	}
	files := map[string][]byte{}
	maps.Copy(files, library)
	for _, f := range template {
		b, err := pythonProject.ReadFile("python/" + f.Name())
		if err != nil {
			return "", err
		}
		files[f.Name()] = bytes.ReplaceAll(b, []byte(placeholder), []byte(o.Name))
	}
	if dir, err = filepath.Abs(cmp.Or(o.Dir, o.Name)); err != nil {
		return "", err
	}
	return dir, write(dir, files)
}
