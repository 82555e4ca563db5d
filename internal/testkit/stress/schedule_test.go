package main

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestEveryTestGetsTheSameTime(t *testing.T) {
	slow, quick := &test{name: "slow"}, &test{name: "quick"}
	takes := map[*test]time.Duration{slow: 3 * time.Second, quick: time.Second}
	s := schedule{tests: []*test{slow, quick}}
	for range 8 {
		next := s.next()
		s.record(next, result{elapsed: takes[next]})
	}
	if slow.runs != 2 || quick.runs != 6 {
		t.Errorf("%d slow and %d quick runs, expected 2 and 6", slow.runs, quick.runs)
	}
	if first := s.next(); first == s.next() {
		t.Errorf("%s runs twice at once while another test waits", first.name)
	}
}

func TestOneFailureFailsTheRun(t *testing.T) {
	s := schedule{tests: []*test{{dir: "./p", name: "TestIt"}}}
	for _, err := range []error{nil, errors.New("exit status 1"), nil} {
		if first := s.record(s.next(), result{err: err}); first != (err != nil) {
			t.Errorf("the result %v counts as a first failure: %t", err, first)
		}
	}
	var out strings.Builder
	if err := s.summarize(&out); err == nil || !strings.Contains(out.String(), "FAILED TestIt in ./p: 1 of 3 runs") {
		t.Errorf("%v, and the output\n%s", err, &out)
	}
}
