package pacing

import (
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestRejectionNearTheDeadlineIsFinal(t *testing.T) {
	const ms = time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			timeout, left, retryAfter time.Duration
			retries                   bool
		}{
			{10_000 * ms, 625 * ms, 50 * ms, false},
			{10_000 * ms, 2100 * ms, 50 * ms, true},
			{10_000 * ms, 9000 * ms, 5000 * ms, false},
			{1000 * ms, 400 * ms, 50 * ms, true},
			{1000 * ms, 250 * ms, 50 * ms, false},
		} {
			deadline := time.Now().Add(c.left)
			if _, retries := AfterRejection(c.retryAfter, deadline.Add(-c.timeout), deadline); retries != c.retries {
				t.Errorf("%+v: got %v", c, retries)
			}
		}
	})
}
