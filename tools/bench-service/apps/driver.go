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
	interpreter, err := python.Interpreter(ctx)
	if err != nil {
		return nil, err
	}
	path, dir, err := b.unpackDriver(ctx, "python", r)
	if err != nil {
		return nil, err
	}
	if r.store == postgres {
		if _, err := command(ctx, dir, interpreter, "-c", "import asyncpg"); err != nil {
			if err := unpackDebian(ctx, dir, "python3-asyncpg"); err != nil {
				return nil, fmt.Errorf("%s lacks asyncpg: install it, or leave this row out of -rows. Debian's package did not help: %w", interpreter, err)
			}
			path += ":" + filepath.Join(dir, "usr/lib/python3/dist-packages")
		}
	}
	return b.startDriver(ctx, r, []string{"PYTHONPATH=" + path}, interpreter, filepath.Join(dir, "driver.py"))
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
	fmt.Printf("%s: %s\n", r.name, what)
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
