package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"
)

// A test is one test function, with the totals of its runs. The schedule's mutex guards the totals.
type test struct {
	dir, name, binary string

	running, runs, failures int
	elapsed, cpu            time.Duration
}

func (t *test) cpuPerRun() time.Duration { return t.cpu / time.Duration(max(1, t.runs)) }

// A result is that of one run.
type result struct {
	output       []byte
	err          error
	elapsed, cpu time.Duration
}

// A schedule decides which test runs next. Its methods next and record are safe for concurrent use.
type schedule struct {
	mu    sync.Mutex
	tests []*test
}

// next returns the test that has had the least time. A test runs beside itself only if all are running.
func (s *schedule) next() *test {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := slices.MinFunc(s.tests, func(a, b *test) int {
		return cmp.Or(cmp.Compare(a.running, b.running), cmp.Compare(a.elapsed, b.elapsed))
	})
	t.running++
	return t
}

// record adds a run to the totals, and reports whether it is the test's first failure.
func (s *schedule) record(t *test, r result) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	t.running--
	t.runs++
	t.elapsed += r.elapsed
	t.cpu += r.cpu
	if r.err == nil {
		return false
	}
	t.failures++
	return t.failures == 1
}

// costs returns a table of all tests, the most expensive first.
func (s *schedule) costs() string {
	var table strings.Builder
	table.WriteString("CPU seconds of one run, runs, package, test\n")
	byCost := func(a, b *test) int { return cmp.Compare(b.cpuPerRun(), a.cpuPerRun()) }
	for _, t := range slices.SortedFunc(slices.Values(s.tests), byCost) {
		fmt.Fprintf(&table, "%7.2f %5d %s %s\n", t.cpuPerRun().Seconds(), t.runs, t.dir, t.name)
	}
	return table.String()
}

// summarize prints the totals. It returns an error if a test has failed.
func (s *schedule) summarize(out io.Writer) error {
	runs, reached, failed := 0, 0, 0
	for _, t := range s.tests {
		runs += t.runs
		reached += min(1, t.runs)
		if t.failures > 0 {
			failed++
			fmt.Fprintf(out, "FAILED %s in %s: %d of %d runs\n", t.name, t.dir, t.failures, t.runs)
		}
	}
	fmt.Fprintf(out, "%d runs of %d of the %d tests\n", runs, reached, len(s.tests))
	if failed > 0 {
		return fmt.Errorf("%d of them failed", failed)
	}
	return nil
}
