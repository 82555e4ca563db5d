// Package typescript carries the source of the npm package "diarchy" (src) inside the program, and packs
// projects that use it. It is no client: see docs/developing/typescript-plugins.md.
//
// Audience: those who work on Diarchy. Others run 'diarchy plugin build'.
package typescript

import (
	"context"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os/exec"
	"strings"
)

//go:embed src package.json
var source embed.FS

// Package returns the package's files by their paths, which begin with "diarchy/". They are sources, so
// only esbuild and its like can import them.
func Package() map[string][]byte {
	files := map[string][]byte{"diarchy/package.json": manifest()}
	_ = fs.WalkDir(source, "src", func(path string, d fs.DirEntry, _ error) error { // embedded files cannot fail
		if !d.IsDir() {
			files["diarchy/"+path], _ = source.ReadFile(path)
		}
		return nil
	})
	return files
}

// manifest is the package.json of those sources. It lacks the scripts and the tools of the real one,
// which npm would run and install.
func manifest() []byte {
	var m struct {
		Name         string            `json:"name"`
		Version      string            `json:"version"`
		License      string            `json:"license,omitempty"`
		Type         string            `json:"type"`
		Exports      any               `json:"exports"`
		Dependencies map[string]string `json:"dependencies"`
	}
	text, _ := source.ReadFile("package.json")
	_ = json.Unmarshal(text, &m) // npm has read it
	m.Exports = map[string]string{
		".": "./src/index.ts", "./plugin": "./src/plugin/index.ts",
		"./plugin/sql": "./src/plugin/sql/index.ts", "./plugin/testing": "./src/plugin/testing.ts",
	}
	text, _ = json.MarshalIndent(m, "", "  ")
	return append(text, '\n')
}

// Interpreter returns the path of the Node on the PATH, if it can run the package.
func Interpreter(ctx context.Context) (string, error) {
	var major int
	out, err := exec.CommandContext(ctx, "node", "-p", `process.version + " " + process.execPath`).Output()
	version, path, _ := strings.Cut(strings.TrimSpace(string(out)), " ")
	if _, _ = fmt.Sscanf(version, "v%d", &major); err == nil && major < 20 {
		err = fmt.Errorf("%s is %s", path, version)
	}
	if err != nil {
		return "", fmt.Errorf("found no Node 20 or later on the PATH (%w): install it from https://nodejs.org", err)
	}
	return path, nil
}

// CheckSQL returns an error unless the Node on the PATH can run a machine on SQLite. The rule is that of
// src/plugin/sql/native.ts.
func CheckSQL(ctx context.Context) error {
	var major, minor int
	out, _ := exec.CommandContext(ctx, "node", "--version").Output() // without a Node, the version is 0
	if _, _ = fmt.Sscanf(string(out), "v%d.%d", &major, &minor); major > 25 || major == 24 && minor >= 16 {
		return nil
	}
	return errors.New("a machine on SQLite needs Node 24.16 or later (not 25), and the PATH has none")
}
