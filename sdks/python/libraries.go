package python

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

//go:embed libraries.py
var findLibraries string

// Libraries are the installed libraries that a project imports, and those that these require, with their versions.
type Libraries struct {
	// Pure ones are packed. Native ones have machine code, and must be installed where the program runs.
	Pure, Native []string
}

// PackWithLibraries is [Pack], and adds the pure libraries of the project's environment. That is the Python which
// DIARCHY_PYTHON names, or else the project's .venv or venv, or else python3 on the PATH.
func PackWithLibraries(ctx context.Context, dir, interpreter string) (program []byte, found Libraries, err error) {
	program, err = pack(dir, interpreter, func(files map[string][]byte) (err error) {
		found, err = addLibraries(ctx, files, environmentOf(dir))
		return err
	})
	return program, found, err
}

func environmentOf(dir string) string {
	if chosen := os.Getenv("DIARCHY_PYTHON"); chosen != "" {
		return chosen
	}
	for _, python := range []string{".venv/bin/python", "venv/bin/python", ".venv/Scripts/python.exe", "venv/Scripts/python.exe"} {
		if exists(dir, python) {
			return filepath.Join(dir, python)
		}
	}
	return "python3"
}

func addLibraries(ctx context.Context, files map[string][]byte, python string) (Libraries, error) {
	wanted := imports{names: map[string]bool{}}
	for name, source := range files {
		if path.Ext(name) == ".py" && !strings.HasPrefix(name, "diarchy/") {
			wanted.read(name, source)
		}
	}
	for name := range files {
		own, _, _ := strings.Cut(strings.TrimSuffix(name, ".py"), "/")
		delete(wanted.names, own)
	}
	var said strings.Builder
	// With -P, the working directory is no part of the environment.
	cmd := exec.CommandContext(ctx, python, append([]string{"-P", "-c", findLibraries}, slices.Sorted(maps.Keys(wanted.names))...)...)
	cmd.Stderr = &said
	var found struct {
		Libraries
		Files map[string]string
	}
	out, err := cmd.Output()
	if err == nil {
		err = json.Unmarshal(out, &found)
	}
	if err != nil {
		return Libraries{}, fmt.Errorf("ask %s for the project's libraries: %w; it must be Python 3.11 or later, and DIARCHY_PYTHON names another\n%s", python, err, said.String())
	}
	for name, file := range found.Files {
		if _, own := files[name]; !own {
			if files[name], err = os.ReadFile(file); err != nil {
				return Libraries{}, fmt.Errorf("read a library: %w", err)
			}
		}
	}
	return found.Libraries, nil
}
