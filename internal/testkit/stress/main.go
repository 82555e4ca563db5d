// Command stress looks for tests that fail by chance:
//
//	stress [-time 30m] [-run RE] [-skip RE] [-out DIR] PACKAGES
//
// It runs each test in a process of its own, with more processes than cores, until the time is over. Every
// test runs once before any runs twice. After that, all tests get about the same time. Nothing is retried.
//
// The directory gets the output of each test's first failure, and costs.txt with the CPU time of each test.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"time"
)

// options are the command's flags.
type options struct {
	length    time.Duration
	run, skip regexp.Regexp
	out       string
}

func main() {
	var o options
	flag.DurationVar(&o.length, "time", 30*time.Minute, "start no test after this time; compiling does not count")
	flag.TextVar(&o.run, "run", regexp.MustCompile(""), "run only the tests that match")
	flag.TextVar(&o.skip, "skip", regexp.MustCompile("^$"), "leave out the tests that match")
	flag.StringVar(&o.out, "out", "bin/stress", "the directory for the results")
	flag.Parse()
	if err := stress(&o, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "stress:", err)
		os.Exit(1)
	}
}

func stress(o *options, packages []string) error {
	interrupted, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := os.MkdirAll(o.out, 0o755); err != nil {
		return err
	}
	binaries, err := os.MkdirTemp("", "stress-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(binaries)
	var s schedule
	for i, dir := range packages {
		tests, err := compile(o, dir, filepath.Join(binaries, fmt.Sprint(i, ".test")))
		if err != nil {
			return err
		}
		s.tests = append(s.tests, tests...)
	}
	if len(s.tests) == 0 {
		return errors.New("no test matches")
	}

	fmt.Printf("running %d tests for %v\n", len(s.tests), o.length)
	ctx, cancel := context.WithTimeout(interrupted, o.length)
	defer cancel()
	var workers sync.WaitGroup
	for range 2 * runtime.NumCPU() {
		workers.Go(func() {
			for ctx.Err() == nil {
				t := s.next()
				if r := t.run(); interrupted.Err() == nil && s.record(t, r) {
					t.report(o.out, r)
				}
			}
		})
	}
	workers.Wait()
	return errors.Join(os.WriteFile(filepath.Join(o.out, "costs.txt"), []byte(s.costs()), 0o644), s.summarize(os.Stdout))
}

// compile builds the test binary of the package in dir, and returns the chosen tests.
func compile(o *options, dir, binary string) (tests []*test, err error) {
	if out, err := exec.Command("go", "test", "-c", "-vet=off", "-ldflags=-s -w", "-o", binary, dir).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("compile %s: %w\n%s", dir, err, out)
	}
	if _, err := os.Stat(binary); err != nil { // it has no tests for this system
		return nil, nil
	}
	list := exec.Command(binary, "-test.list=^(Test|Example|Fuzz)")
	list.Dir = dir
	names, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("list the tests of %s: %w", dir, err)
	}
	for name := range strings.FieldsSeq(string(names)) {
		if o.run.MatchString(name) && !o.skip.MatchString(name) {
			tests = append(tests, &test{dir: dir, name: name, binary: binary})
		}
	}
	return tests, nil
}

func (t *test) run() result {
	cmd := exec.Command(t.binary, "-test.run=^"+t.name+"$", "-test.timeout=20m")
	cmd.Dir = t.dir
	began := time.Now()
	output, err := cmd.CombinedOutput()
	r := result{output: output, err: err, elapsed: time.Since(began)}
	if state := cmd.ProcessState; state != nil {
		r.cpu = state.UserTime() + state.SystemTime()
	}
	return r
}

// report keeps the output of a failure in the directory out, or else prints it.
func (t *test) report(out string, r result) {
	path := filepath.Join(out, strings.ReplaceAll(filepath.Join(t.dir, t.name), string(filepath.Separator), "-")+".txt")
	fmt.Printf("%s in %s has failed (%v): see %s\n", t.name, t.dir, r.err, path)
	if err := os.WriteFile(path, r.output, 0o644); err != nil {
		fmt.Printf("%v\n%s", err, r.output)
	}
}
