//go:build linux

// Command wide times many features through each of their interfaces, on a small and a ten times larger input, beside etcd,
// sqlite3 or another plain way to do the same. 'make bench-wide' starts it, and docs/performance/operations.md has the method.
//
// Each part has a file: kv.go, state.go and sql.go. table.go has the judgement. steps.go takes an interface through the
// features of the part kv, and diarchy.go, http.go, cli.go and etcd.go are those interfaces.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"
)

type bench struct {
	diarchy, etcd, root, dir string
	engines, languages       []string
	features                 *regexp.Regexp
	table                    table
}

// A part measures its features on an input of some size.
type part struct {
	large   int
	measure func(b *bench, ctx context.Context, n int) error
}

var parts = map[string]part{
	"kv":    {300_000, (*bench).measureKV},
	"state": {1_000_000, (*bench).measureState},
	"sql":   {1_000_000, (*bench).measureSQL},
}

func main() {
	var b bench
	flag.StringVar(&b.diarchy, "diarchy", "", "absolute path of the program diarchy")
	flag.StringVar(&b.etcd, "etcd", "", "absolute path of the program etcd")
	flag.StringVar(&b.root, "root", "../..", "the repository, for its Python and TypeScript packages")
	names := flag.String("parts", "kv,state,sql", "what to measure")
	engines := flag.String("engines", "vsr,raft", "the engines of the parts kv and sql")
	languages := flag.String("languages", "go,python,typescript", "the clients of the part kv besides Go's, and the plugins of the part sql")
	scale := flag.Float64("scale", 1, "a factor for the size of all inputs")
	b.features = everything
	flag.Func("features", "a regular expression for the features of the part kv (default: all)", func(text string) (err error) {
		b.features, err = regexp.Compile(text)
		return err
	})
	flag.Parse()
	b.engines, b.languages = strings.Split(*engines, ","), strings.Split(*languages, ",")
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := b.run(ctx, strings.Split(*names, ","), *scale)
	b.table.print(os.Stdout)
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench-wide:", err)
		os.Exit(1)
	}
}

func (b *bench) run(ctx context.Context, names []string, scale float64) (err error) {
	if !filepath.IsAbs(b.diarchy) || scale < 0.01 {
		return errors.New("-diarchy must be an absolute path, and -scale at least 0.01")
	}
	if b.root, err = filepath.Abs(b.root); err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp("", "bench-wide-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(b.dir)) }()
	for _, name := range names {
		p, known := parts[name]
		if !known {
			return fmt.Errorf("-parts: %q is not kv, state or sql", name)
		}
		small := int(float64(p.large) * scale / sizeFactor)
		for _, n := range []int{small, small * sizeFactor} {
			fmt.Fprintf(os.Stderr, "%s, with %d items\n", name, n)
			if err := p.measure(b, ctx, n); err != nil {
				return fmt.Errorf("%s, with %d items: %w", name, n, err)
			}
		}
	}
	return nil
}

// seconds times a function.
func seconds(work func() error) (float64, error) {
	began := time.Now()
	err := work()
	return time.Since(began).Seconds(), err
}

// command runs a program with further environment variables, and returns its standard output.
func command(ctx context.Context, dir string, env []string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	var said strings.Builder
	cmd.Dir, cmd.Env, cmd.Stderr = dir, append(os.Environ(), env...), &said
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", cmd, err, said.String())
	}
	return string(out), nil
}

func expectCount(what string, got, want int) error {
	if got != want {
		return fmt.Errorf("%s has %d items, expected %d", what, got, want)
	}
	return nil
}

// countLines reads until n lines have had the text, or to the end.
func countLines(r io.Reader, text string, n int) (got int, _ error) {
	lines := bufio.NewScanner(r)
	for got < n && lines.Scan() {
		if strings.Contains(lines.Text(), text) {
			got++
		}
	}
	return got, lines.Err()
}

// save writes a durable file.
func save(file string, write func(io.Writer) error) error {
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Sync(), f.Close())
}

// into returns a function that saves what it reads.
func into(file string) func(io.Reader) error {
	return func(r io.Reader) error {
		return save(file, func(w io.Writer) error { _, err := io.Copy(w, r); return err })
	}
}
