package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/base/text/mark"
)

const dataRace = "WARNING: DATA RACE"

// results are those of one 'go test'. They count tests, and not their subtests.
type results struct {
	passed, skipped int
	failures        []failure
}

// A failure is that of a test with its subtests. If test is "", it is that of a whole package,
// whose other tests may not have run.
type failure struct {
	pkg, test string
	output    string
	// crash is the first line of a data race or panic in the test's own process.
	crash string
}

func (f failure) String() string {
	if f.test == "" {
		return f.pkg
	}
	return f.test + " in " + f.pkg
}

// event is a line of 'go test -json': see 'go doc test2json'.
type event struct {
	Action, Package, Test, Output string
}

// reader turns events into results. It prints one line for a package that passes, and the output of
// the tests that do not.
type reader struct {
	results
	out     io.Writer
	verbose bool // all output is printed at once
	running map[string]*tested
}

// tested is a package that has not ended.
type tested struct {
	passed, skipped int
	// open has the output of each test and subtest that has not ended, and own that of no test.
	open map[string]*strings.Builder
	own  strings.Builder
	// failed has the output of each failed test, with that of its failed subtests.
	failed map[string]string
	// crashed is the first report of a data race or a panic. The runtime writes those past package
	// testing, so they may seem to come from a test that passes.
	crashed string
}

func (r *reader) read(from io.Reader) error {
	r.running = map[string]*tested{}
	for in := bufio.NewReader(from); ; {
		line, err := in.ReadBytes('\n')
		var e event
		if json.Unmarshal(line, &e) != nil {
			e = event{Output: string(line)}
		}
		r.take(e)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

func (r *reader) take(e event) {
	if e.Package == "" { // the compiler speaks
		fmt.Fprint(r.out, e.Output)
		return
	}
	p := r.running[e.Package]
	if p == nil {
		p = &tested{open: map[string]*strings.Builder{}, failed: map[string]string{}}
		r.running[e.Package] = p
	}
	switch e.Action {
	case "run":
		p.open[e.Test] = &strings.Builder{}
	case "output":
		if p.add(e); r.verbose {
			fmt.Fprint(r.out, e.Output)
		}
	case "pass", "fail", "skip":
		if e.Test == "" {
			r.endPackage(e, p)
		} else {
			r.print(p.endTest(e))
		}
	}
}

func (r *reader) print(text string) {
	if !r.verbose {
		fmt.Fprint(r.out, text)
	}
}

func (p *tested) add(e event) {
	switch is := func(prefix string) bool { return strings.HasPrefix(e.Output, prefix) }; {
	case is("=== "), e.Output == "PASS\n":
		return
	case p.crashed == "" && (is(dataRace) || is("panic: ") && !is(timeLimit) || is("fatal error: ")):
		p.crashed = e.Output
	}
	to := p.open[e.Test]
	if to == nil {
		to = &p.own
	}
	to.WriteString(e.Output)
}

// endTest returns what is to be printed at once.
func (p *tested) endTest(e event) (show string) {
	var output string
	if b := p.open[e.Test]; b != nil {
		output = b.String()
	}
	delete(p.open, e.Test)
	test, _, isSubtest := strings.Cut(e.Test, "/")
	switch {
	case e.Action == "fail":
		p.failed[test] += output
		return output
	case isSubtest:
	case e.Action == "pass":
		p.passed++
	default:
		p.skipped++
	}
	if strings.Contains(output, mark.Excused) || p.crashed != "" && strings.Contains(output, p.crashed) {
		return output
	}
	return ""
}

func (r *reader) endPackage(e event, p *tested) {
	delete(r.running, e.Package)
	if e.Action == "skip" { // it has no tests
		return
	}
	rest := ""
	for _, test := range slices.Sorted(maps.Keys(p.open)) {
		rest += p.open[test].String()
	}
	rest += p.own.String()
	r.print(rest)
	if e.Action == "pass" && !strings.HasPrefix(p.crashed, dataRace) {
		r.passed, r.skipped = r.passed+p.passed, r.skipped+p.skipped
		return
	}
	tests := slices.Sorted(maps.Keys(p.failed))
	if len(tests) == 0 || len(p.open) > 0 && p.crashed == "" { // it has not ended in order
		for _, test := range tests {
			rest = p.failed[test] + rest
		}
		r.failures = append(r.failures, failure{e.Package, "", rest, p.crashed})
		return
	}
	r.passed, r.skipped = r.passed+p.passed, r.skipped+p.skipped
	for _, test := range tests {
		r.failures = append(r.failures, failure{e.Package, test, p.failed[test] + rest, p.crashed})
	}
}
