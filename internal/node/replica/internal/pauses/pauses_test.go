package pauses

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const deploy, timers = service.PauseDeploy, service.PauseTimers
		var h History
		fire := func(times int, each time.Duration) {
			for range times {
				h.Begin(timers)
				time.Sleep(each)
				h.End(timers)
			}
		}
		expect := func(what string, last time.Duration, cause service.PauseCause, took time.Duration) {
			t.Helper()
			if got := h.Within(last, deploy, timers); got != (service.Pause{Cause: cause, Took: took}) {
				t.Errorf("%s: got %v, want %s for %v", what, got, cause, took)
			}
		}
		fire(2, time.Second)
		fire(1000, time.Millisecond)
		expect("long pauses add up, and outlast short ones", time.Hour, timers, 2*time.Second)
		expect("only the overlap counts", 1500*time.Millisecond, timers, 500*time.Millisecond)
		expect("a later request", time.Second, "", 0)
		h.Begin(deploy)
		fire(100, time.Second)
		expect("an open pause around others", time.Second, deploy, time.Second)
		if len(h.pauses) > keptMax {
			t.Errorf("%d pauses are kept", len(h.pauses))
		}
	})
}
