//go:build linux

// Command apps compares Diarchy with PostgreSQL and Restate as an application in Python or TypeScript sees them: one program
// with many callers, and one command that adds to an item. 'make bench-apps' starts it, and docs/performance/performance.md
// has the method.
//
// Read rows.go first. postgres.go, restate.go and diarchy.go start the stores, and driver.go the programs that use them.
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
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/sdks/typescript"
)

type options struct {
	diarchy, engine, dir string
	rows                 []row
	cells                []cell
	pool, rounds         int
	length               time.Duration
}

// A cell is one load with one number of callers.
type cell struct {
	load    string // "add" or "read"
	callers int
}

func main() {
	runtime.LockOSThread() // a child is told that its parent has died when the thread that started it ends
	var o options
	flag.StringVar(&o.diarchy, "diarchy", "", "path of the program diarchy; it also supplies the packages for Python and TypeScript")
	flag.StringVar(&o.engine, "engine", "vsr", "Diarchy's engine")
	all := strings.Join(rowNames(rows), ",")
	names := flag.String("rows", all, "the rows to measure; with a process for each caller: "+strings.Join(rowNames(workerRows), ","))
	loads := flag.String("loads", "add,read", "loads: add (commands) and read (linearizable reads)")
	callers := flag.String("callers", "1,64", "numbers of callers")
	flag.IntVar(&o.pool, "pool", 64, "connections in the pool of a client of PostgreSQL")
	flag.IntVar(&o.rounds, "rounds", 6, "rounds, after one that warms up")
	flag.DurationVar(&o.length, "length", time.Second, "how long each row is under each load in a round")
	flag.StringVar(&o.dir, "dir", "", "directory for the data, on a disk; empty uses a temporary one")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	isDefault := *names == all
	if err := typescript.CheckSQL(ctx); err != nil && isDefault {
		fmt.Println("left out: typescript-sql, because", err)
		*names = strings.Replace(all, ",typescript-sql", "", 1)
	}
	if err := checkRestate(ctx); err != nil && isDefault {
		fmt.Println("left out: restate, because", err)
		*names = strings.Replace(*names, ",restate", "", 1)
	}
	err := o.choose(*names, *loads, *callers)
	if err == nil {
		err = run(ctx, o)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench-apps:", err)
		os.Exit(1)
	}
}

// choose sets the rows and cells, or returns an error if a flag is wrong.
func (o *options) choose(names, loads, callers string) (err error) {
	known := slices.Concat(rows, workerRows)
	for name := range strings.SplitSeq(names, ",") {
		i := slices.Index(rowNames(known), name)
		if i < 0 {
			return fmt.Errorf("-rows: %q is none of %s", name, strings.Join(rowNames(known), ", "))
		}
		o.rows = append(o.rows, known[i])
	}
	for load := range strings.SplitSeq(loads, ",") {
		if load != "add" && load != "read" {
			return fmt.Errorf("-loads: %q is neither add nor read", load)
		}
		for text := range strings.SplitSeq(callers, ",") {
			n, err := strconv.Atoi(text)
			if err != nil || n < 1 {
				return fmt.Errorf("-callers: %q is not a positive number", text)
			}
			o.cells = append(o.cells, cell{load, n})
		}
	}
	if o.diarchy == "" || o.pool < 1 || o.rounds < 1 || o.length <= 0 {
		return errors.New("-diarchy must be set, and -pool, -rounds and -length must be positive")
	}
	o.diarchy, err = filepath.Abs(o.diarchy)
	return err
}

// A bench owns what a run has started.
type bench struct {
	options
	projects  map[string]string // the directories, by the name of the machine
	stores    map[string]*store
	stops     []func()
	announced string // the last row whose driver has said what it is
}

// A store keeps the items. Several rows may share it.
type store struct {
	// env and args tell a driver how to reach it.
	env, args []string
	// enter is the command that runs a program in the store's network namespace, if it has one.
	enter []string
	// sum adds up the items. It does not use the drivers.
	sum          func(context.Context) (int, error)
	acknowledged int
}

// items is the number of items. The callers take them in order, so that none waits for another's lock on a row.
const items = 1000

func run(ctx context.Context, o options) (err error) {
	b := &bench{options: o, projects: map[string]string{}, stores: map[string]*store{}}
	if b.dir, err = os.MkdirTemp(o.dir, "bench-apps-"); err != nil {
		return err
	}
	defer func() {
		for _, stop := range slices.Backward(b.stops) {
			stop()
		}
		err = errors.Join(err, os.RemoveAll(b.dir))
	}()
	if b.dir, err = filepath.Abs(b.dir); err != nil {
		return err
	}
	drivers, err := b.start(ctx)
	if err != nil {
		return err
	}
	results, err := b.measure(ctx, drivers)
	if err != nil {
		return err
	}
	b.report(results)
	return b.check(ctx)
}

// start starts the stores that the rows need, and returns a driver for each row.
func (b *bench) start(ctx context.Context) (drivers []driver, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute) // with the downloads
	defer cancel()
	for _, r := range b.rows {
		if b.stores[r.store] == nil {
			start := b.startDiarchy
			switch r.store {
			case postgres:
				start = b.startPostgres
			case restate:
				start = b.startRestate
			}
			if b.stores[r.store], err = start(ctx, r.store); err != nil {
				return nil, fmt.Errorf("%s: %w", r.name, err)
			}
		}
		d, err := r.client(b, ctx, r)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", r.name, err)
		}
		drivers = append(drivers, d)
	}
	return drivers, nil
}

// check compares the items of each store with the commands that its clients have seen succeed.
func (b *bench) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	total := 0
	for name, s := range b.stores {
		sum, err := s.sum(ctx)
		if err != nil {
			return fmt.Errorf("add up the items of %s: %w", name, err)
		}
		if sum != s.acknowledged {
			return fmt.Errorf("the items of %s add up to %d, but %d commands were acknowledged", name, sum, s.acknowledged)
		}
		total += sum
	}
	fmt.Printf("\nIn each store, the items add up to the acknowledged commands: %d in all.\n", total)
	return nil
}
