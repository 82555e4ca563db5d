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
	"slices"
	"time"
)

// tests has the test programs that were compiled with a mutated package.
type tests struct {
	dirs    []string // of the packages whose tests run, one for each program
	pattern string   // selects the tests
	scratch string
	digest  []byte // of the pattern, the programs and their testdata
	all     []test
}

// A mutant may loop or allocate for ever. Its limit is CPU time, so that a busy computer does not kill a survivor.
const (
	limited     = `ulimit -t "$1"; ulimit -v 4000000 2>/dev/null; shift; exec "$@"`
	slowerTests = "_extended|_long|_alone"
)

// buildTests compiles and surveys the tests.
func buildTests(ctx context.Context, p *mutatedPackage, dirs []string, pattern string) (_ *tests, err error) {
	scratch, err := os.MkdirTemp("", "mutants")
	if err != nil {
		return nil, err
	}
	t := &tests{dirs: dirs, pattern: pattern, scratch: scratch}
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
	if err := t.survey(ctx); err != nil {
		return nil, err
	}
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

// usage is what one run of a program has printed and used.
type usage struct {
	output       []byte
	cpu, elapsed time.Duration
}

// testsPerRun is how many tests share a process. A program runs them in its own order.
const testsPerRun = 12

// survives reports whether the tests pass with a mutant.
func (t *tests) survives(ctx context.Context, number int) (bool, error) {
	for program := range t.dirs {
		for some := range slices.Chunk(t.affectedBy(number, program), testsPerRun) {
			var names []string
			cpuMax := 2 * time.Second
			for _, x := range some {
				names, cpuMax = append(names, x.name), cpuMax+4*x.cost.cpu
			}
			passed, _, err := t.execute(ctx, program, cpuMax, fmt.Sprintf("%s=%d", variable, number), t.selecting(names...))
			if !passed {
				return false, err
			}
		}
	}
	return true, nil
}

// execute runs a program with one more environment variable and one more flag.
func (t *tests) execute(ctx context.Context, program int, cpuMax time.Duration, env, flag string) (passed bool, u usage, err error) {
	// A mutant that deadlocks uses no CPU time. This limit leaves room for a busy computer.
	timeout := fmt.Sprint("-test.timeout=", min(20*time.Second+10*cpuMax, 10*time.Minute))
	cmd := exec.CommandContext(ctx, "sh", "-c", limited, "sh", fmt.Sprint(int(cpuMax.Seconds())), t.program(program), "-test.failfast", timeout, flag)
	cmd.Dir = t.dirs[program]
	cmd.Env = append(os.Environ(), env, "GOMAXPROCS=1")
	began := time.Now()
	u.output, err = cmd.CombinedOutput()
	if ctx.Err() != nil {
		return false, u, ctx.Err()
	}
	if cmd.ProcessState == nil {
		return false, u, err
	}
	u.cpu, u.elapsed = cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime(), time.Since(began)
	return err == nil, u, nil
}
