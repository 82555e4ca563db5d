// Command mutants checks that a package's tests notice small mistakes in its code ('make mutants').
//
//	mutants [flags] PACKAGE
//
// A mutant deletes a guard, drops one operand of && or ||, or moves a comparison by one. The
// package's quick tests are compiled once, through an overlay that contains all mutants, and each
// mutant runs the tests that it affects (survey.go). The checkout stays unchanged. With -also, the quick tests of a second
// package run after them.
//
// A mutant survives if the tests pass. The command fails unless the survivor is listed, with the
// reason why it is harmless, in the package's testdata/survivors. It also fails for an entry that
// no longer survives. An interrupted run resumes if the code and the tests are unchanged.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
)

type options struct {
	dir     string // of the package
	also    string // the directory of a second package with tests, or empty
	work    string
	only    *regexp.Regexp
	run     string
	sample  int
	seed    uint64
	workers int
}

func main() {
	o := options{only: regexp.MustCompile("")}
	flag.StringVar(&o.work, "work", filepath.Join("bin", "mutants"), "the directory for the results of an unfinished run")
	flag.Func("only", "test only the mutants whose names match this expression, such as '^candidate.go'", func(s string) (err error) {
		o.only, err = regexp.Compile(s)
		return err
	})
	flag.StringVar(&o.also, "also", "", "also run the tests of the package in this directory, such as ./storage/journal for ./storage/sharedlog")
	flag.StringVar(&o.run, "run", "", "run only these tests, as in 'go test', to see quickly which mutants a new test notices")
	flag.IntVar(&o.sample, "sample", 0, "test only so many mutants; 0 for all")
	flag.Uint64Var(&o.seed, "seed", 1, "draws the sample")
	flag.IntVar(&o.workers, "workers", runtime.NumCPU(), "how many mutants are tested at a time")
	flag.Parse()
	if flag.NArg() != 1 || o.workers < 1 || o.sample < 0 {
		fmt.Fprintln(os.Stderr, "usage: mutants [flags] PACKAGE")
		os.Exit(2)
	}
	o.dir = flag.Arg(0)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, o, os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options, out io.Writer) error {
	pkg, err := mutatePackage(o.dir)
	if err != nil {
		return err
	}
	listed, err := readSurvivors(o.dir)
	if err != nil {
		return err
	}
	chosen := choose(pkg.mutants, o)
	if len(chosen) == 0 {
		return errors.New("no mutant matches")
	}
	dirs := []string{o.dir}
	if o.also != "" {
		dirs = append(dirs, o.also)
	}
	tests, err := buildTests(ctx, pkg, dirs, o.run)
	if err != nil {
		return err
	}
	defer tests.remove()
	results, err := openResults(o.work, tests.digest, chosen)
	if err != nil {
		return err
	}
	defer results.close()
	fmt.Fprintf(out, "testing %d of %d mutants; %d are done\n", len(chosen), len(pkg.mutants), len(results.survived))
	if err := testAll(ctx, tests, chosen, results, o.workers); err != nil {
		return err
	}
	problems, survivors := judge(pkg.mutants, results.survived, listed, o.only)
	for _, p := range problems {
		fmt.Fprintln(out, p)
	}
	fmt.Fprintf(out, "%d of %d mutants survive\n", survivors, len(chosen))
	if err := results.remove(); err != nil || len(problems) == 0 {
		return err
	}
	return fmt.Errorf("%d problems: write a test for each new survivor, or list it in %s if it is harmless",
		len(problems), filepath.Join(o.dir, survivorsDir))
}

// choose returns the mutants that the options select.
func choose(all []mutant, o options) []mutant {
	chosen := slices.DeleteFunc(slices.Clone(all), func(m mutant) bool { return !o.only.MatchString(m.name) })
	if o.sample == 0 || o.sample >= len(chosen) {
		return chosen
	}
	rand.New(rand.NewPCG(o.seed, 0)).Shuffle(len(chosen), func(i, j int) { chosen[i], chosen[j] = chosen[j], chosen[i] })
	return chosen[:o.sample]
}

// testAll tests the mutants that have no result yet.
func testAll(ctx context.Context, tests *tests, mutants []mutant, results *results, workers int) error {
	left := slices.DeleteFunc(slices.Clone(mutants), func(m mutant) bool {
		_, done := results.survived[m.number]
		return done
	})
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(workers)
	var mu sync.Mutex
	for _, m := range left {
		group.Go(func() error {
			passed, err := tests.survives(ctx, m.number)
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			return results.add(m.number, passed)
		})
	}
	return group.Wait()
}
