package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/diarchy/diarchy/framework/programs"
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
	contents    func(program []byte) []string
}

var interpretedLanguages = []interpreted{
	{
		name: "python", source: "machine.py",
		test:    func(interpreter string) string { return shellQuoted(cmp.Or(interpreter, "python3")) + " -m unittest" },
		library: python.Package, interpreter: python.Interpreter, projectName: python.Name, contents: python.Contents,
		pack: func(_ context.Context, dir, interpreter string) ([]byte, error) { return python.Pack(dir, interpreter) },
	},
	{
		name: "typescript", source: "machine.ts",
		test:    func(string) string { return "npm install && npm test" },
		library: typescript.Package, interpreter: typescript.Interpreter, projectName: typescript.Name, contents: typescript.Contents,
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

// interpreterFor returns the command that runs a build's program on this computer, or nil for a native one.
func interpreterFor(ctx context.Context, language string) ([]string, error) {
	for _, l := range interpretedLanguages {
		if l.name == language {
			path, err := l.interpreter(ctx)
			return programs.Command(language, path), err
		}
	}
	return nil, nil
}

// build writes a project's program, and returns it. Without an interpreter it finds one.
func (l interpreted) build(ctx context.Context, dir, interpreter, file string) (program []byte, err error) {
	if interpreter == "" {
		if interpreter, err = l.interpreter(ctx); err != nil {
			return nil, err
		}
	}
	program, err = l.pack(ctx, dir, interpreter)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, program, 0o755)); err != nil {
		return nil, fmt.Errorf("write the plugin: %w", err)
	}
	return program, nil
}
