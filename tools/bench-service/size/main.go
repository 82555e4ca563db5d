//go:build linux

// Command size measures what a large state in memory costs, with the project of 'diarchy plugin new' in each
// language. 'make bench-size' starts it, and docs/large-state.md has the method and the table.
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
	items := flag.String("items", "100000,1000000,3000000", "the sizes of the state")
	replicas := flag.String("replicas", "3,1", "the groups to measure: that of 3 replicas, that of 1, or both")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	b.three, b.one = strings.Contains(*replicas, "3"), strings.Contains(*replicas, "1")
	if err := b.run(ctx, strings.Split(*languages, ","), strings.Split(*items, ",")); err != nil {
		fmt.Fprintln(os.Stderr, "bench-size:", err)
		os.Exit(1)
	}
}

type bench struct {
	diarchy, engine, dir string
	three, one           bool
}

func (b *bench) run(ctx context.Context, languages, sizes []string) (err error) {
	if b.diarchy == "" {
		return errors.New("-diarchy must be set")
	}
	if b.diarchy, err = filepath.Abs(b.diarchy); err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp("", "bench-size-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(b.dir)) }()
	fmt.Println("| Language | Items | Longest write, 3 replicas | Longest write, 1 replica | Memory, MiB (at a capture) | Restart | Upgrade |")
	fmt.Println("|---|---|---|---|---|---|---|")
	for _, language := range languages {
		blocks, err := b.build(ctx, language)
		if err != nil {
			return fmt.Errorf("%s: %w", language, err)
		}
		for _, size := range sizes {
			items, err := strconv.Atoi(size)
			if err != nil || items < itemsOfFill {
				return fmt.Errorf("-items: %q is not a number from %d on", size, itemsOfFill)
			}
			var r row
			if b.three {
				err = b.withGroup(ctx, blocks, 3, items, r.measureThree)
			}
			if b.one && err == nil {
				err = b.withGroup(ctx, blocks, 1, items, r.measureOne)
			}
			if err != nil {
				return fmt.Errorf("%s with %d items: %w", language, items, err)
			}
			fmt.Printf("| %s | %d | %.2f s | %.2f s | %d (%d) | %.1f s | %.1f s |\n", language, items,
				r.waitOfThree.Seconds(), r.waitOfOne.Seconds(), r.memory>>20, r.peak>>20, r.restart.Seconds(), r.upgrade.Seconds())
		}
	}
	return nil
}
