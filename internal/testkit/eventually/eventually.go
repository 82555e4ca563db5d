// Package eventually polls, in tests, until a condition holds. It is for conditions
// that no channel or event reports.
package eventually

import (
	"context"
	"errors"
	"testing"
	"time"
)

// Patience is the time limit of a wait on the real clock. It means "this hangs", not "this is
// slow": a busy computer must not reach it, and only a failing test pays for its length.
const Patience = 3 * time.Minute

// limit returns the time limit of a wait that begins now. A busy computer takes no time from a
// synctest bubble, whose clock begins in the year 2000.
func limit() time.Duration {
	if time.Now().Year() <= 2000 {
		return time.Minute
	}
	return Patience
}

// Context returns a context for one wait. It ends with the test, or when the wait hangs.
func Context(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), limit())
	t.Cleanup(cancel)
	return ctx
}

// True calls a function until it returns true.
func True(t testing.TB, what string, ask func() bool) {
	t.Helper()
	NoError(t, what, func() error {
		if !ask() {
			return errors.New("it is not so")
		}
		return nil
	})
}

// NoError calls a function until it returns no error. The pauses between the calls grow, because
// polling takes processor time from the code under test.
func NoError(t testing.TB, what string, try func() error) {
	t.Helper()
	limit := limit()
	for end, pause := time.Now().Add(limit), time.Millisecond; ; pause = min(2*pause, 50*time.Millisecond) {
		err := try()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("not within %s: %s: %v", limit, what, err)
		}
		time.Sleep(pause)
	}
}

// WithMoreTime is for a test whose subject is a time limit on the real clock, so that it cannot
// simply wait. It calls the function with the factor 1 for all its durations, and after each error
// with twice the factor. A busy computer passes in a later try; a defect fails in all of them.
func WithMoreTime(t testing.TB, try func(factor int) error) {
	t.Helper()
	const most = 16
	for factor := 1; ; factor *= 2 {
		err := try(factor)
		if err == nil {
			return
		}
		if factor == most {
			t.Fatalf("even with %d times the time: %v", most, err)
		}
		t.Logf("with %d times the time: %v", factor, err)
	}
}
