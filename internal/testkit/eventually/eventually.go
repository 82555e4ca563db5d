// Package eventually polls, in tests, until a condition holds. It is for conditions
// that no channel or event reports.
package eventually

import (
	"errors"
	"testing"
	"time"
)

// limit is the time limit of every wait. It may be long, because only failing tests reach
// it.
const limit = time.Minute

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
