//go:build linux

package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/lab/dev"
)

// itemsOfFill is how many items the command "fill" adds.
const itemsOfFill = 10_000

// A fill adds that command to a template. Each text goes before a line of the machine's file.
type fill struct {
	file   string
	before map[string]string
}

var fills = map[string]fill{
	"go": {"machine.go", map[string]string{
		"\tTake *Take `": "\tFill *struct{ Start int } `json:\"fill,omitempty\"`\n",
		"\tcase c.Take != nil:": `	case c.Fill != nil:
		for i := range 10_000 {
			m.change(e, fmt.Sprint("item ", c.Fill.Start+i), 1, 1)
		}
		return Stock{}, nil
`}},
	"python": {"machine.py", map[string]string{"    @query": `    @command
    def fill(self, start: int) -> None:
        for i in range(start, start + 10_000):
            self.add(f"item {i}", 1)

`}},
	"typescript": {"machine.ts", map[string]string{"  stock = query(": `  fill = command(z.object({ start: z.int() }), ({ start }) => {
    for (let i = start; i < start + 10_000; i++) this.change("item " + String(i), 1);
  });

`}},
}

// build returns the blocks of the plugins "stock" and "stock@2", which have the same program.
func (b *bench) build(ctx context.Context, language string) (blocks string, err error) {
	f, known := fills[language]
	if !known {
		return "", errors.New("expected go, python or typescript")
	}
	dir := filepath.Join(b.dir, language, "stock")
	if err := os.Mkdir(filepath.Dir(dir), 0o700); err != nil {
		return "", err
	}
	if err := command(ctx, filepath.Dir(dir), b.diarchy, "plugin", "new", "stock", "--lang", language); err != nil {
		return "", err
	}
	if err := f.addTo(dir); err != nil {
		return "", err
	}
	path := filepath.Join(dir, "program")
	steps := [][]string{{b.diarchy, "plugin", "build", ".", "--out", path}}
	switch language {
	case "go":
		steps = [][]string{{"go", "build", "-trimpath", "-o", path, "."}}
	case "typescript":
		steps = slices.Insert(steps, 0, []string{"npm", "install", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"})
	}
	for _, step := range steps {
		if err := command(ctx, dir, step...); err != nil {
			return "", err
		}
	}
	program, err := os.ReadFile(path)
	sum := fmt.Sprintf("%x", sha256.Sum256(program))
	return dev.PluginBlock("stock", path, sum, nil) + dev.PluginBlock("stock@2", path, sum, nil), err
}

func (f fill) addTo(dir string) error {
	path := filepath.Join(dir, f.file)
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	source := string(b)
	for line, text := range f.before {
		if !strings.Contains(source, line) {
			return fmt.Errorf("the template no longer has %q", line)
		}
		source = strings.Replace(source, line, text+line, 1)
	}
	return os.WriteFile(path, []byte(source), 0o600)
}

func command(ctx context.Context, dir string, args ...string) error {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = dir
	if said, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, said)
	}
	return nil
}
