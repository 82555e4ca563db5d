package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// A survey runs each test once without a mutant, and notes which mutants would have made a difference to it.
// Each mutant then needs only those tests.

// effect is what a mutant does to a test. The lower effect is more likely to be noticed.
type effect int

const (
	changesValue effect = iota // a condition gets another value
	skipsCall                  // the value is the same, but a call in the condition is not made
)

// test is a top-level test, example or fuzz target.
type test struct {
	program int
	name    string
	cost    usage
	effects map[int]effect // by the mutant's number
}

// survey fails unless all tests pass.
func (t *tests) survey(ctx context.Context) error {
	findings := filepath.Join(t.scratch, "survey")
	for program := range t.dirs {
		names, err := t.list(ctx, program)
		if err != nil {
			return err
		}
		for _, name := range names {
			if err := os.WriteFile(findings, nil, 0o600); err != nil {
				return err
			}
			passed, cost, err := t.execute(ctx, program, time.Hour, surveyVariable+"="+findings, t.selecting(name))
			if err != nil {
				return err
			}
			if !passed {
				return fmt.Errorf("the tests fail without a mutant:\n%s", cost.output)
			}
			effects, err := readEffects(findings)
			if err != nil {
				return err
			}
			t.all = append(t.all, test{program, name, cost, effects})
		}
	}
	return nil
}

// list returns the names of a program's quick tests.
func (t *tests) list(ctx context.Context, program int) ([]string, error) {
	topLevel, _, _ := strings.Cut(t.pattern, "/")
	passed, u, err := t.execute(ctx, program, time.Hour, variable+"=0", "-test.list="+cmp.Or(topLevel, "."))
	if err == nil && !passed {
		err = fmt.Errorf("list the tests:\n%s", u.output)
	}
	names := regexp.MustCompile(`(?m)^(Test|Example|Fuzz)\w*$`).FindAllString(string(u.output), -1)
	return slices.DeleteFunc(names, regexp.MustCompile(slowerTests).MatchString), err
}

// selecting returns the flag that runs the named tests, or those of their subtests that t.pattern selects.
func (t *tests) selecting(names ...string) string {
	flag := "-test.run=^(" + strings.Join(names, "|") + ")$"
	if _, subtests, ok := strings.Cut(t.pattern, "/"); ok {
		flag += "/" + subtests
	}
	return flag
}

func readEffects(path string) (map[int]effect, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	effects := map[int]effect{}
	for line := range strings.Lines(string(text)) {
		var number int
		var e effect
		if _, err := fmt.Sscan(line, &number, &e); err != nil {
			return nil, fmt.Errorf("read the survey: %w", err)
		}
		if before, ok := effects[number]; !ok || e < before {
			effects[number] = e
		}
	}
	return effects, nil
}

// affectedBy returns the tests of a program to which a mutant makes a difference: first by effect, and then the quickest.
func (t *tests) affectedBy(number, program int) []test {
	affected := slices.DeleteFunc(slices.Clone(t.all), func(x test) bool {
		_, ok := x.effects[number]
		return !ok || x.program != program
	})
	slices.SortFunc(affected, func(a, b test) int {
		return cmp.Or(cmp.Compare(a.effects[number], b.effects[number]), cmp.Compare(a.cost.elapsed, b.cost.elapsed))
	})
	return affected
}
