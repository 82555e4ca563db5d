//go:build linux

package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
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
	"go": {"machine/machine.go", map[string]string{
		"\t\ttyped.OnQuery(": `		typed.OnCommand(typed.Command[struct{ Start int }, Stock]("fill"), func(s *Store, c *typed.Context, f struct{ Start int }) (Stock, error) {
			for i := range 10_000 {
				s.add(c, Order{fmt.Sprint("item ", f.Start+i), 1})
			}
			return Stock{}, nil
		}),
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

// build returns the blocks of the plugins "stock" and "stock@2" to "stock@4". Each has one edit more, as long as there are any.
func (b *bench) build(ctx context.Context, language string, edits []fill, flags ...string) (blocks string, err error) {
	dir := filepath.Join(b.dir, language, "stock")
	if err := os.Mkdir(filepath.Dir(dir), 0o700); err != nil {
		return "", err
	}
	if err := command(ctx, filepath.Dir(dir), append([]string{b.diarchy, "plugin", "new", "stock", "--lang", language}, flags...)...); err != nil {
		return "", err
	}
	if language == "typescript" {
		if err := command(ctx, dir, "npm", "install", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"); err != nil {
			return "", err
		}
	}
	var path, sum string
	for i, label := range []string{"stock", "stock@2", "stock@3", "stock@4"} {
		if i < len(edits) {
			path = filepath.Join(dir, fmt.Sprint("program", i))
			if sum, err = b.compile(ctx, language, edits[i], path); err != nil {
				return "", err
			}
		}
		blocks += dev.PluginBlock(label, path, sum, nil)
	}
	return blocks, nil
}

// compile edits a project, writes its program into it, and returns that program's checksum.
func (b *bench) compile(ctx context.Context, language string, edit fill, path string) (sum string, err error) {
	dir, step := filepath.Dir(path), []string{b.diarchy, "plugin", "build", ".", "--out", path}
	if language == "go" {
		step = []string{"go", "build", "-trimpath", "-o", path, "."}
	}
	if err := edit.addTo(dir); err != nil {
		return "", err
	}
	if err := command(ctx, dir, step...); err != nil {
		return "", err
	}
	program, err := os.ReadFile(path)
	return fmt.Sprintf("%x", sha256.Sum256(program)), err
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
