package main

import (
	"bytes"
	"encoding/json"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// writeNPM compiles the TypeScript package with the tools that its lock file names, and writes its archive.
// That of 'npm pack' would depend on the versions of npm and Node.
func (r *release) writeNPM() error {
	dir := filepath.Join(r.source, "sdks", "typescript")
	for _, step := range [][]string{{"ci", "--ignore-scripts", "--include=dev", "--no-audit"}, {"run", "build"}} {
		if out, err := r.output(nil, "npm", append([]string{"--prefix", dir}, step...)...); err != nil {
			os.Stderr.Write(out) // tsc prints its errors there
			return err
		}
	}
	manifest, err := r.npmManifest(filepath.Join(dir, "package.json"))
	if err != nil {
		return err
	}
	files := []file{{"package.json", 0o644, manifest}}
	for _, name := range []string{"LICENSE", "README.md"} {
		data, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		files = append(files, file{name, 0o644, data})
	}
	compiled := os.DirFS(dir)
	err = fs.WalkDir(compiled, "dist", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := fs.ReadFile(compiled, name)
		files = append(files, file{name, 0o644, data})
		return err
	})
	if err != nil {
		return err
	}
	return create(filepath.Join(r.out, "diarchy-"+r.version+".tgz"), func(w io.Writer) error {
		return writeTar(w, "package/", files, r.time)
	})
}

// npmManifest returns package.json with the release's version, and without what only a checkout can use.
func (r *release) npmManifest(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var fields map[string]json.RawMessage // within "exports" the order counts
	if err := json.Unmarshal(text, &fields); err != nil {
		return nil, err
	}
	fields["version"], _ = json.Marshal(r.version) // a string cannot fail
	for _, name := range []string{"scripts", "devDependencies", "prettier"} {
		delete(fields, name)
	}
	var out bytes.Buffer
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	err = e.Encode(fields)
	return out.Bytes(), err
}
