//go:build linux

package main

import (
	"bufio"
	"context"
	"embed"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/sdks/python"
	"golang.org/x/sync/errgroup"
)

// A driver lets the callers of a cell work for some time. Each waits for its answer before it calls again.
type driver func(ctx context.Context, c cell, length time.Duration) (tally, error)

//go:embed python/*.py typescript/*.ts typescript/package.json typescript/restate
var sources embed.FS

// unpackDriver copies a language's driver into that language's project, where it finds Diarchy's package.
func (b *bench) unpackDriver(ctx context.Context, language string, r row) (project, dir string, err error) {
	if project, err = b.project(ctx, language); err != nil {
		return "", "", err
	}
	files, err := fs.Sub(sources, language)
	if err == nil {
		dir, err = os.MkdirTemp(project, r.name)
	}
	if err == nil {
		err = os.CopyFS(dir, files)
	}
	return project, dir, err
}

func (b *bench) python(ctx context.Context, r row) (driver, error) {
	start, err := b.preparePython(ctx, r, "driver.py", "asyncpg")
	if err != nil {
		return nil, err
	}
	return start()
}

// workers returns a driver with a process for each caller.
func (b *bench) workers(ctx context.Context, r row) (driver, error) {
	start, err := b.preparePython(ctx, r, "worker.py", "psycopg2")
	if err != nil {
		return nil, err
	}
	workers := make([]driver, slices.MaxFunc(b.cells, func(a, b cell) int { return a.callers - b.callers }).callers)
	for i := range workers {
		if workers[i], err = start(); err != nil {
			return nil, err
		}
	}
	return func(ctx context.Context, c cell, length time.Duration) (sum tally, _ error) {
		var all errgroup.Group
		tallies, begin := make([]tally, c.callers), time.Now()
		for i := range tallies {
			all.Go(func() (err error) {
				tallies[i], err = workers[i](ctx, c, length)
				return err
			})
		}
		err := all.Wait()
		sum.elapsed = time.Since(begin).Seconds()
		for _, t := range tallies {
			sum.done, sum.cpu = sum.done+t.done, sum.cpu+t.cpu
		}
		return sum, err
	}, nil
}

// preparePython returns a function that starts the program. On PostgreSQL, that needs the given module.
func (b *bench) preparePython(ctx context.Context, r row, program, module string) (func() (driver, error), error) {
	interpreter, err := python.Interpreter(ctx)
	if err != nil {
		return nil, err
	}
	path, dir, err := b.unpackDriver(ctx, "python", r)
	if err != nil {
		return nil, err
	}
	env := []string{"ROW=" + r.name}
	if r.store == postgres {
		if _, err := command(ctx, dir, interpreter, "-c", "import "+module); err != nil {
			if err := unpackDebian(ctx, dir, "python3-"+module); err != nil {
				return nil, fmt.Errorf("%s lacks %s: install it, or leave this row out of -rows. Debian's package did not help: %w", interpreter, module, err)
			}
			path += ":" + filepath.Join(dir, "usr/lib/python3/dist-packages")
			libraries, _ := filepath.Glob(dir + "/usr/lib/*-linux-gnu*")
			env = append(env, "LD_LIBRARY_PATH="+strings.Join(libraries, ":"))
		}
	}
	env = append(env, "PYTHONPATH="+path)
	return func() (driver, error) { return b.startDriver(ctx, r, env, interpreter, filepath.Join(dir, program)) }, nil
}

func (b *bench) typescript(ctx context.Context, r row) (driver, error) {
	project, dir, err := b.unpackDriver(ctx, "typescript", r)
	if err == nil && r.store == postgres {
		err = npmInstall(ctx, dir)
	}
	if err == nil {
		_, err = command(ctx, dir, filepath.Join(project, "node_modules/.bin/esbuild"), "driver.ts", "--outfile=driver.js",
			"--bundle", "--platform=node", "--target=node20", "--format=esm", "--external:pg")
	}
	if err != nil {
		return nil, err
	}
	return b.startDriver(ctx, r, []string{"ROW=" + r.name}, "node", filepath.Join(dir, "driver.js"))
}

// startDriver starts a program with the arguments ITEMS and those of the row's store. Once connected, the program
// prints a line that says what it is. It then answers each line "LOAD CALLERS SECONDS" with "DONE ELAPSED CPU".
func (b *bench) startDriver(ctx context.Context, r row, env []string, interpreter, program string) (driver, error) {
	s := b.stores[r.store]
	args := slices.Concat(s.enter, []string{interpreter, program, fmt.Sprint(items)}, s.args)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env, cmd.Stderr = slices.Concat(plainEnvironment(), s.env, env), os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = b.spawn(cmd)
	}
	if err != nil {
		return nil, err
	}
	lines := bufio.NewScanner(out)
	answer := func(ctx context.Context) (string, error) {
		defer context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })()
		if lines.Scan() {
			return lines.Text(), nil
		} else if ctx.Err() != nil {
			return "", ctx.Err()
		}
		return "", fmt.Errorf("%s has ended; its error is above", filepath.Base(program))
	}
	what, err := answer(ctx)
	if err != nil {
		return nil, err
	}
	if b.announced != r.name {
		b.announced = r.name
		fmt.Printf("%s: %s\n", r.name, what)
	}
	return func(ctx context.Context, c cell, length time.Duration) (t tally, err error) {
		_, _ = fmt.Fprintln(in, c.load, c.callers, length.Seconds()) // if it has ended, the answer says so
		line, err := answer(ctx)
		if err == nil {
			_, err = fmt.Sscan(line, &t.done, &t.elapsed, &t.cpu)
		}
		return t, err
	}, nil
}

// spawn starts a process that is killed when the benchmark ends.
func (b *bench) spawn(cmd *exec.Cmd) error {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Setpgid, cmd.SysProcAttr.Pdeathsig = true, syscall.SIGKILL
	if err := cmd.Start(); err != nil {
		return err
	}
	b.stops = append(b.stops, func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	return nil
}

// plainEnvironment lacks the variables that would lead a client to somebody's real server.
func plainEnvironment() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "PG") || strings.HasPrefix(v, "DIARCHY_") })
}
