package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"
)

// tests has the test programs that were compiled with a mutated package.
type tests struct {
	dirs       []string // of the packages whose tests run, one for each program
	pattern    string   // selects the tests
	scratch    string
	digest     []byte // of the pattern, the programs and their testdata
	cpuSeconds int    // limit for one run of a program
}

// A mutant may loop or allocate for ever. Its limit is CPU time, so that a busy computer does not kill a survivor.
const (
	limited     = `ulimit -t "$1"; ulimit -v 4000000 2>/dev/null; shift; exec "$@"`
	slowerTests = "_extended|_long|_alone"
)

// buildTests compiles the tests, and checks that they pass without a mutant.
func buildTests(ctx context.Context, p *mutatedPackage, dirs []string, pattern string) (_ *tests, err error) {
	scratch, err := os.MkdirTemp("", "mutants")
	if err != nil {
		return nil, err
	}
	t := &tests{dirs: dirs, pattern: pattern, scratch: scratch, cpuSeconds: 3600}
	defer func() {
		if err != nil {
			t.remove()
		}
	}()
	overlay, err := t.writeOverlay(p)
	if err != nil {
		return nil, err
	}
	for i, dir := range dirs {
		build := exec.CommandContext(ctx, "go", "test", "-c", "-vet=off", "-ldflags=-s -w", "-overlay", overlay, "-o", t.program(i))
		build.Dir = dir
		if out, err := build.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("compile the tests in %s: %w\n%s", dir, err, out)
		}
	}
	passed, baseline, err := t.run(ctx, 0)
	if err != nil {
		return nil, err
	}
	if !passed {
		return nil, fmt.Errorf("the tests fail without a mutant:\n%s", baseline.output)
	}
	t.cpuSeconds = 2 + int(4*baseline.cpu.Seconds())
	return t, t.computeDigest()
}

func (t *tests) program(i int) string { return filepath.Join(t.scratch, fmt.Sprint("tests", i)) }

func (t *tests) remove() { _ = os.RemoveAll(t.scratch) }

func (t *tests) writeOverlay(p *mutatedPackage) (path string, err error) {
	replace := map[string]string{}
	for name, source := range p.sources {
		mutated := filepath.Join(t.scratch, name)
		replace[filepath.Join(p.dir, name)] = mutated
		err = errors.Join(err, os.WriteFile(mutated, []byte(source), 0o600))
	}
	text, marshalErr := json.Marshal(map[string]any{"Replace": replace})
	path = filepath.Join(t.scratch, "overlay.json")
	return path, errors.Join(err, marshalErr, os.WriteFile(path, text, 0o600))
}

func (t *tests) computeDigest() error {
	sum := sha256.New()
	sum.Write([]byte(t.pattern))
	add := func(path string) error {
		b, err := os.ReadFile(path)
		sum.Write(b)
		return err
	}
	visit := func(path string, d fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil || d.IsDir():
			return err
		}
		return add(path)
	}
	var err error
	for i, dir := range t.dirs {
		err = errors.Join(err, filepath.WalkDir(filepath.Join(dir, "testdata"), visit), add(t.program(i)))
	}
	t.digest = sum.Sum(nil)
	return err
}

// usage is what one run of the tests has printed and used.
type usage struct {
	output []byte
	cpu    time.Duration
}

// run runs the quick tests with a mutant, or without one for number 0.
func (t *tests) run(ctx context.Context, number int) (passed bool, u usage, err error) {
	// A mutant that deadlocks uses no CPU time. This limit leaves room for a busy computer.
	timeout := fmt.Sprintf("-test.timeout=%ds", min(60+10*t.cpuSeconds, 600))
	for i, dir := range t.dirs {
		cmd := exec.CommandContext(ctx, "sh", "-c", limited, "sh", fmt.Sprint(t.cpuSeconds),
			t.program(i), "-test.failfast", "-test.run="+t.pattern, "-test.skip="+slowerTests, timeout)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%d", variable, number), "GOMAXPROCS=1")
		u.output, err = cmd.CombinedOutput()
		if ctx.Err() != nil {
			return false, u, ctx.Err()
		}
		if cmd.ProcessState == nil {
			return false, u, err
		}
		u.cpu += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
		if err != nil {
			return false, u, nil
		}
	}
	return true, u, nil
}
