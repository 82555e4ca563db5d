package main

//test:norace its tests start processes, which the race detector does not watch

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/text/mark"
)

const fickle = "github.com/diarchy/diarchy/internal/testkit/gate/testdata/fickle"

// fickleListed is the line of retried.txt that would list its test.
const fickleListed = "./internal/testkit/gate/testdata/fickle TestFickle"

// through gives the gate a test that acts as planned in its first runs, and passes after them. It
// returns the gate, what that has printed, and how often the test has run.
func through(t *testing.T, retried, plan string, flags ...string) (g *gate, printed string, runs int) {
	t.Helper()
	if _, err := os.ReadFile("testdata/fickle/fickle_test.go"); err != nil { // so that 'go test' notices a change
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "runs")
	t.Setenv("FICKLE_PLAN", plan)
	t.Setenv("FICKLE_RUNS", file)
	var out strings.Builder
	g = &gate{out: &out, retried: parseList(retried), flags: append(flags, "-vet=off", "-count=1")}
	if err := g.run([]string{fickle}); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	counted, _ := os.ReadFile(file)
	return g, out.String(), len(counted)
}

func TestWhatCounts_extended(t *testing.T) {
	const test = "TestFickle in " + fickle
	for _, c := range []struct {
		plan    string
		runs    int
		report  string // how it begins
		printed string
	}{
		{"", 1, "", "2 passed, 0 failed"},
		{"excused", 1, "", mark.Excused + "seed 7"},
		{"fail fail", 3, "FLAKY " + test, "Its first output:\n    fickle_test.go"},
		{"fail fail fail", 3, "FAILED " + test + ": it has not passed in 3 runs", "-run '^TestFickle$'"},
		{"fail skip skip", 3, "FAILED " + test, "too late"},
		{"time-out", 1, "FAILED " + fickle + ": it has timed out", ""},

		{"unsafe", 1, "FAILED " + test + ": " + mark.Unsafe + "a write is lost", "1 passed, 1 failed"},
		{"fail unsafe", 2, "FAILED " + test + ": " + mark.Unsafe, ""},
		{"unsafe+time-out", 1, "FAILED " + fickle + ": " + mark.Unsafe, ""},
		{"repeated", 1, "FAILED " + test + ": " + mark.Repeated, ""},
		{"panic", 1, "FAILED " + test + ": panic: planted", ""},
		{"goroutine-panic", 1, "FAILED " + fickle + ": panic: planted", ""},
		{"child-panic", 1, "FAILED " + test + ": it is not retried, because its output has panic: planted", ""},
		{"fail+exit", 1, "FAILED " + fickle + ": it could not be built, or has failed outside", ""},
	} {
		t.Run(c.plan, func(t *testing.T) {
			g, printed, runs := through(t, fickleListed, c.plan)
			if runs != c.runs || !strings.HasPrefix(g.report, c.report) || (g.report == "") != (c.report == "") ||
				(g.failed > 0) != strings.HasPrefix(c.report, "FAILED") || !strings.Contains(printed, c.printed) {
				t.Errorf("%d runs, and the output\n%s\nexpected %+v", runs, printed, c)
			}
		})
	}
}

func TestOnlyListedFailuresAreRetried_extended(t *testing.T) {
	for _, c := range []struct {
		retried, plan string
		runs          int
		report        string
	}{
		{"", "fail", 1, "FAILED"},
		{"", "wrong", 1, ": a wrong result\n"},         // the report quotes the test's message
		{"", "child-panic", 1, "see its output above"}, // a planted panic in a log is not named as the cause
		{fickleListed + " too late", "fail", 2, "FLAKY"},
		{fickleListed + " too late", "wrong+fail", 1, "FAILED"},
		{fickleListed + " too late", "fail wrong", 2, "FAILED"},
		{fickleListed + " a write is lost", "unsafe", 1, "FAILED"},
	} {
		if g, printed, runs := through(t, c.retried, c.plan); runs != c.runs || !strings.Contains(g.report, c.report) {
			t.Errorf("%d runs, and the output\n%s\nexpected %+v", runs, printed, c)
		}
	}
}

func TestEveryListedTestExists(t *testing.T) {
	for l := range parseList(retriedText) {
		declared := regexp.MustCompile(`(?m)^func ` + l.test + `[_(]`)
		files, _ := filepath.Glob(filepath.Join("../../..", strings.TrimPrefix(l.pkg, module), "*_test.go"))
		if !slices.ContainsFunc(files, func(name string) bool {
			text, _ := os.ReadFile(name)
			return declared.Match(text)
		}) {
			t.Errorf("retried.txt lists %s in %s, which does not exist", l.test, l.pkg)
		}
	}
}

func TestOneDataRaceCounts_long(t *testing.T) {
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skip("the race detector needs a C compiler")
	}
	t.Setenv("CGO_ENABLED", "1")
	g, printed, runs := through(t, fickleListed, "race", "-race")
	if runs != 1 || g.failed != 1 || !strings.HasPrefix(g.report, "FAILED TestFickle in "+fickle+": "+dataRace) {
		t.Errorf("%d runs, and the output\n%s", runs, printed)
	}
}

func TestWhatCannotRunFails(t *testing.T) {
	for _, args := range [][]string{{"./testdata/missing"}, {fickle, "-count=many"}, {fickle, "-gcflags=-wrong"}} {
		var out strings.Builder
		g := &gate{out: &out, flags: args[1:]}
		if err := g.run(args[:1]); err == nil && g.failed == 0 {
			t.Errorf("%v passes:\n%s", args, &out)
		}
	}
}
