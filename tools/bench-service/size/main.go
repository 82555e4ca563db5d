//go:build linux

// Command size measures what a large state costs, in memory or in SQLite, with the project of 'diarchy plugin new' in
// each language. 'make bench-size' starts it, and docs/performance/state-machines.md has the method and the table.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
)

func main() {
	runtime.LockOSThread() // a child is told that its parent has died when the thread that started it ends
	var b bench
	flag.StringVar(&b.diarchy, "diarchy", "", "path of the program diarchy")
	flag.StringVar(&b.engine, "engine", "vsr", "the engine")
	languages := flag.String("languages", "go,python,typescript", "the languages to measure")
	state := flag.String("state", "memory", "where the machines keep their state: memory or sql")
	items := flag.String("items", "100000,1000000,3000000", "the sizes of a state in memory")
	megabytes := flag.String("megabytes", "2000", "the sizes of a state in SQLite")
	replicas := flag.String("replicas", "3,1", "the groups to measure: that of 3 replicas, that of 1, or both")
	parts := flag.String("parts", "backup,check,deploy,column,index,restart", "what to measure of a state in SQLite")
	flag.Parse()
	b.parts = strings.Split(*parts, ",")
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	b.three, b.one = strings.Contains(*replicas, "3"), strings.Contains(*replicas, "1")
	if b.state = *state; b.state == "sql" {
		items = megabytes
	}
	if err := b.run(ctx, strings.Split(*languages, ","), strings.Split(*items, ",")); err != nil {
		fmt.Fprintln(os.Stderr, "bench-size:", err)
		os.Exit(1)
	}
}

type bench struct {
	diarchy, engine, state, dir string
	three, one                  bool
	parts                       []string
}

func (b *bench) run(ctx context.Context, languages, sizes []string) (err error) {
	if b.diarchy == "" || (b.state != "memory" && b.state != "sql") {
		return errors.New("-diarchy must be set, and -state must be memory or sql")
	}
	if b.diarchy, err = filepath.Abs(b.diarchy); err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp("", "bench-size-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(b.dir)) }()
	if b.state == "sql" {
		return b.runSQL(ctx, languages, sizes)
	}
	fmt.Println("| Language | Items | Longest write, 3 replicas | Longest write, 1 replica | Memory, MiB (at a capture) | Restart | Upgrade |")
	fmt.Println("|---|---|---|---|---|---|---|")
	for _, language := range languages {
		f, known := fills[language]
		if !known {
			return fmt.Errorf("-languages: %q is not go, python or typescript", language)
		}
		blocks, err := b.build(ctx, language, []fill{f})
		if err != nil {
			return fmt.Errorf("%s: %w", language, err)
		}
		for _, size := range sizes {
			items, err := strconv.Atoi(size)
			if err != nil || items < itemsOfFill {
				return fmt.Errorf("-items: %q is not a number from %d on", size, itemsOfFill)
			}
			r, err := b.measure(ctx, blocks, items)
			if err != nil {
				return fmt.Errorf("%s with %d items: %w", language, items, err)
			}
			fmt.Printf("| %s | %d | %.2f s | %.2f s | %d (%d) | %.1f s | %.1f s |\n", language, items,
				r.waitOfThree.Seconds(), r.waitOfOne.Seconds(), r.memory>>20, r.peak>>20, r.restart.Seconds(), r.upgrade.Seconds())
		}
	}
	return nil
}
