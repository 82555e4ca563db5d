package scaffold

import (
	"bytes"
	"cmp"
	"embed"
	"maps"
	"path/filepath"
)

//go:embed python/*.py python/pyproject.toml python/README.md python/.gitignore
//go:embed typescript/*.ts typescript/package.json typescript/tsconfig.json typescript/README.md typescript/.gitignore
var interpreted embed.FS

// NewInterpreted is like New, for a project in the language "python" or "typescript". Of the options it uses
// Name and Dir. The project gets a copy of the given files, which are that language's package "diarchy".
func NewInterpreted(o Options, language string, library map[string][]byte) (dir string, err error) {
	if err := checkName(o.Name); err != nil {
		return "", err
	}
	template, err := interpreted.ReadDir(language)
	if err != nil {
		return "", err
	}
	files := map[string][]byte{}
	maps.Copy(files, library)
	for _, f := range template {
		b, err := interpreted.ReadFile(language + "/" + f.Name())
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
