package plugins

import (
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestStartsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newStartQueue(2, startTimeout)
		var running atomic.Int32
		var all sync.WaitGroup
		for i := range 50 {
			all.Go(func() {
				err := q.run(t.Context(), strconv.Itoa(i%5), func(timeout time.Duration) {
					if n := running.Add(1); n > 3 || timeout != startTimeout {
						t.Errorf("%d starts at once, with a timeout of %v", n, timeout)
					}
					time.Sleep(5 * time.Second)
					running.Add(-1)
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
	})
}

func TestHangingStartsBlockNoOtherPlugin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newStartQueue(2, startTimeout)
		var began atomic.Int32
		errs := make(chan error, 21)
		hang := func(plugin string) {
			errs <- q.run(t.Context(), plugin, func(time.Duration) { began.Add(1); <-t.Context().Done() })
		}
		want := func(n int32) {
			t.Helper()
			synctest.Wait()
			if began.Load() != n {
				t.Errorf("%d starts have begun, want %d", began.Load(), n)
			}
		}
		for range 20 {
			go hang("a")
		}
		want(2)
		go hang("b")
		want(3)
		time.Sleep(startTimeout / slotShare)
		want(5)
		q.close()
		if err := <-errs; !errors.Is(err, errHostClosed) {
			t.Error(err)
		}
	})
}

func TestStartTimeoutBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newStartQueue(2, time.Second)
		var got []time.Duration
		for _, needs := range []time.Duration{3, 3, 3, 99, 99, 0, 0} {
			_ = q.run(t.Context(), "a", func(timeout time.Duration) {
				got = append(got, timeout/time.Second)
				time.Sleep(min(timeout, needs*time.Second))
			})
		}
		if want := []time.Duration{1, 2, 4, 4, 8, 8, 1}; !slices.Equal(got, want) {
			t.Errorf("timeouts of %d s, want %d", got, want)
		}
	})
}
