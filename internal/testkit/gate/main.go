// Command gate runs 'go test' for the Makefile, and tells failures by chance from those that count:
//
//	gate [-C DIR] PACKAGES -- FLAGS
//
// A failed test is run again only if retried.txt lists it: alone, and at most twice. If it then passes,
// it is called FLAKY and the gate passes. The last lines name each test and the command that repeats it.
// They are also added to the file that GATE_REPORT names.
//
// retry.go has the rules. events.go reads what 'go test' reports.
package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

const (
	// moreTries is how often a failed test is run again.
	moreTries = 2
	// failuresMax is how many tests can fail by chance. With more, none is run again.
	failuresMax = 10
	// quotedMax is how many of a failed test's first messages the last lines repeat. In the full
	// output, the logs of the test's nodes can bury them.
	quotedMax = 5
)

func main() {
	g, args := &gate{out: os.Stdout, retried: parseList(retriedText)}, os.Args[1:]
	if len(args) > 1 && args[0] == "-C" {
		g.dir, args = args[1], args[2:]
	}
	at := slices.Index(args, "--")
	if at < 0 {
		fmt.Fprintln(os.Stderr, "usage: gate [-C DIR] PACKAGES -- FLAGS")
		os.Exit(2)
	}
	g.flags = args[at+1:]
	err := g.run(args[:at])
	if err = errors.Join(err, appendTo(os.Getenv("GATE_REPORT"), g.report)); err != nil {
		fmt.Fprintln(os.Stderr, "gate:", err)
	}
	if err != nil || g.failed > 0 {
		os.Exit(1)
	}
}

func appendTo(path, text string) error {
	if path == "" {
		return nil
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

// gate is one run of the command.
type gate struct {
	dir     string
	flags   []string
	out     io.Writer
	retried list

	passed, failed int
	report         string // the last lines
}

// run tests the packages. An error means that 'go test' could not.
func (g *gate) run(packages []string) error {
	if len(packages) == 0 {
		fmt.Fprintln(g.out, "none of the chosen packages has such tests")
		return nil
	}
	r, err := g.test(packages, g.flags)
	g.passed = r.passed
	for _, f := range r.failures {
		if err != nil || len(r.failures) > failuresMax {
			g.fail(f, "it was not run again")
		} else if err = g.judge(f); err != nil {
			g.fail(f, "it could not be run again")
		}
	}
	fmt.Fprintf(g.out, "\n%d passed, %d failed, %d skipped\n%s", g.passed, g.failed, r.skipped, g.report)
	return err
}

// judge decides whether a failure counts.
func (g *gate) judge(first failure) error {
	if why := g.retried.whyFinal(first); why != "" {
		g.fail(first, why)
		return nil
	}
	for range moreTries {
		r, err := g.again(first)
		if err != nil {
			return err
		}
		if len(r.failures) == 0 && r.passed == 1 { // a test that skips itself has not passed
			g.passed++
			g.forgive(first)
			return nil
		}
		for _, f := range r.failures {
			if why := g.retried.whyFinal(f); why != "" {
				g.fail(first, why)
				return nil
			}
		}
	}
	g.fail(first, fmt.Sprintf("it has not passed in %d runs", 1+moreTries))
	return nil
}

func (g *gate) fail(f failure, why string) {
	g.failed++
	g.report += fmt.Sprintf("FAILED %s: %.200s\n", f, why)
	for _, message := range messageLine.FindAllString(f.output, quotedMax) {
		g.report += fmt.Sprintf("    | %.300s\n", strings.TrimSpace(message))
	}
	g.report += fmt.Sprintf("    %s\n", g.command(f))
}

func (g *gate) forgive(f failure) {
	fmt.Fprintf(g.out, "\nFLAKY %s has passed now. Its first output:\n%s", f, f.output)
	g.report += fmt.Sprintf("FLAKY %s\n    %s\n", f, g.command(f))
}

func (g *gate) again(f failure) (results, error) {
	fmt.Fprintf(g.out, "\nrunning %s again, alone\n", f)
	return g.test([]string{f.pkg}, g.flagsFor(f))
}

// flagsFor returns the flags that repeat a failure. Of two flags with one name, the later counts.
// A test is repeated with all its subtests, because one may need those before it.
func (g *gate) flagsFor(f failure) []string {
	flags := append(slices.Clone(g.flags), "-count=1")
	if f.test != "" {
		flags = append(flags, "-run", "^"+f.test+"$")
	}
	return flags
}

// command returns the line that repeats a failure in a shell.
func (g *gate) command(f failure) string {
	var words []string
	for _, name := range []string{"CGO_ENABLED", "CLUSTERSIM", "GOTOOLCHAIN"} {
		if value := os.Getenv(name); value != "" {
			words = append(words, name+"="+quoted(value))
		}
	}
	words = append(words, "go")
	for _, arg := range g.arguments([]string{f.pkg}, g.flagsFor(f)) {
		words = append(words, quoted(arg))
	}
	return strings.Join(words, " ")
}

var plainWord = regexp.MustCompile(`^[\w./=-]+$`)

func quoted(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// arguments has the packages first, because the go command takes none after a flag of the tests.
func (g *gate) arguments(packages, flags []string) []string {
	if g.dir != "" {
		return slices.Concat([]string{"test", "-C", g.dir}, packages, flags)
	}
	return slices.Concat([]string{"test"}, packages, flags)
}

// test runs 'go test' once, and prints about what it would have printed.
func (g *gate) test(packages, flags []string) (results, error) {
	events := &reader{out: g.out, verbose: slices.Contains(flags, "-v")}
	cmd := exec.Command("go", g.arguments(packages, append([]string{"-json"}, flags...))...)
	cmd.Stderr = os.Stderr
	stdout, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return results{}, err
	}
	readErr := events.read(stdout)
	err = cmd.Wait()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 1 && len(events.failures) > 0 {
		err = nil
	}
	if err = errors.Join(err, readErr); err != nil {
		err = fmt.Errorf("go test: %w", err)
	}
	return events.results, err
}
