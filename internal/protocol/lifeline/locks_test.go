package lifeline

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestAWaiterAsksAgain(t *testing.T) {
	// Each line has the errors of one waiter, up to its last.
	for _, line := range []string{
		"denied", "closed", "machine_halted",
		"session_expired deadline machine_halted group_down no_room other_history result_gone no_such_group",
	} {
		synctest.Test(t, func(t *testing.T) {
			codes := strings.Fields(line)
			Contend(t.Context(), func() (f *Failure) {
				if len(codes) == 0 {
					t.Fatalf("%s: it asks again", line)
				}
				f, codes = &Failure{Code: codes[0]}, codes[1:]
				return f
			})
			if len(codes) > 0 {
				t.Errorf("%s: it gives up before %s", line, codes[0])
			}
		})
	}
}

func TestAGuardOutlastsErrorsAndSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rounds := 0
		if !Guard(t.Context(), func(ctx context.Context) bool {
			if rounds++; rounds == 2 {
				<-ctx.Done()
			}
			return rounds == 3
		}) {
			t.Errorf("the guard has left after %d rounds", rounds)
		}
	})
}

// No timer runs here, as in a process that has just been paused.
func TestALineReadsTheClock(t *testing.T) {
	expired := func() *Line {
		l := new(Set).New(&fake{})
		l.lease.Store(newLease(time.Second, time.Now().Add(-time.Second)))
		return l
	}
	if f := expired().Ended(); f == nil || f.Code != codeExpired {
		t.Errorf("ended: %v", f)
	}
	select {
	case <-expired().Done():
	default:
		t.Error("the line is not done")
	}
}
