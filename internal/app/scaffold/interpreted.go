package scaffold

import (
	"bytes"
	"cmp"
	"embed"
	"fmt"
	"maps"
	"path/filepath"
)

//go:embed python/*.py python/pyproject.toml python/README.md python/.gitignore python/.gitattributes
//go:embed python-sql/*.py python-sql/README.md
//go:embed typescript/*.ts typescript/package.json typescript/tsconfig.json typescript/README.md typescript/.gitignore typescript/.gitattributes
//go:embed typescript-sql/*.ts typescript-sql/package.json typescript-sql/README.md
var interpreted embed.FS

// NewInterpreted is like New, for a project in the language "python" or "typescript". Of the options it uses
// Name, Dir and SQL. The project gets a copy of the given files, which are that language's package "diarchy".
func NewInterpreted(o Options, language string, library map[string][]byte) (dir string, err error) {
	if err := checkName(o.Name); err != nil {
		return "", err
	}
	files := map[string][]byte{}
	maps.Copy(files, library)
	if err := addTemplate(files, language, o.Name); err != nil {
		return "", err
	}
	// The template for SQL has only the files that differ.
	if o.SQL && addTemplate(files, language+"-sql", o.Name) != nil {
		return "", errNoSQL(language)
	}
	if dir, err = filepath.Abs(cmp.Or(o.Dir, o.Name)); err != nil {
		return "", err
	}
	return dir, write(dir, files)
}

func addTemplate(files map[string][]byte, dir, name string) error {
	template, err := interpreted.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, f := range template {
		b, err := interpreted.ReadFile(dir + "/" + f.Name())
		if err != nil {
			return err
		}
		files[f.Name()] = bytes.ReplaceAll(b, []byte(placeholder), []byte(name))
	}
	return nil
}

func errNoSQL(language string) error {
	return fmt.Errorf("there is no project on SQLite in %s", language)
}
