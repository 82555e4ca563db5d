package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"

	"github.com/diarchy/diarchy/sdks/python"
	"github.com/diarchy/diarchy/sdks/typescript"
)

// An interpreted is a language other than Go in which plugins are written. This program carries its
// package, and packs its projects into one file.
type interpreted struct {
	// name is the value of --lang.
	name string
	// source is the file with the machine. A directory that has it is a project.
	source string
	// test returns the command that tests a new project. The interpreter is "" if none was found.
	test func(interpreter string) string

	library     func() map[string][]byte
	interpreter func(context.Context) (string, error)
	projectName func(dir string) string
	pack        func(ctx context.Context, dir, interpreter string) ([]byte, error)
}

var interpretedLanguages = []interpreted{
	{
		name: "python", source: "machine.py",
		test:    func(interpreter string) string { return shellQuoted(cmp.Or(interpreter, "python3")) + " -m unittest" },
		library: python.Package, interpreter: python.Interpreter, projectName: python.Name,
		pack: func(_ context.Context, dir, interpreter string) ([]byte, error) { return python.Pack(dir, interpreter) },
	},
	{
		name: "typescript", source: "machine.ts",
		test:    func(string) string { return "npm install && npm test" },
		library: typescript.Package, interpreter: typescript.Interpreter, projectName: typescript.Name,
		pack: typescript.Pack,
	},
}

// languageOf returns the language of a project, unless that is Go.
func languageOf(dir string) (interpreted, bool) {
	for _, l := range interpretedLanguages {
		if _, err := os.Stat(filepath.Join(dir, l.source)); err == nil {
			return l, true
		}
	}
	return interpreted{}, false
}

// build writes a project's program, and returns its checksum. Without an interpreter it finds one.
func (l interpreted) build(ctx context.Context, dir, interpreter, file string) (sum string, err error) {
	if interpreter == "" {
		if interpreter, err = l.interpreter(ctx); err != nil {
			return "", err
		}
	}
	program, err := l.pack(ctx, dir, interpreter)
	if err != nil {
		return "", err
	}
	if err := cmp.Or(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, program, 0o755)); err != nil {
		return "", fmt.Errorf("write the plugin: %w", err)
	}
	return fmt.Sprintf("%x", sha256.Sum256(program)), nil
}
