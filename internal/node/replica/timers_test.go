package replica

import (
	"context"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
)

// All times in this file are virtual.

// renewals is a machine whose command 1 sets late timers for a second later. Each takes a millisecond.
type renewals struct {
	fsm.Base
	count   int
	failing fsm.FailingTimers

	mu   sync.Mutex
	left int
	at   int64
	// ticks has how many timers each tick has fired, if any. leftAtCommand is from the newest command.
	ticks         []int
	leftAtCommand int
}

func (m *renewals) Open(context.Context) (fsm.Opened, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.left, m.ticks = 0, nil
	return fsm.Opened{
		Name: "renewals", Capabilities: fsm.Capabilities{Ticks: true, LateTimers: true},
		FailingTimers: func() fsm.FailingTimers { return m.failing },
	}, nil
}

func (m *renewals) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	m.mu.Lock()
	fired := 0
	if m.at <= b.Time {
		if fired = m.left; b.Late.Wait {
			fired = min(fired, b.Late.Fire)
		}
	}
	if m.left -= fired; fired > 0 && len(b.Entries) == 0 {
		m.ticks = append(m.ticks, fired)
	}
	for _, e := range b.Entries {
		if m.leftAtCommand = m.left; e.Index == 1 {
			m.left, m.at = m.count, e.Time+int64(time.Second)
		}
	}
	if m.left > 0 {
		results[len(results)-1].Due = m.at
	}
	m.mu.Unlock()
	for range fired {
		time.Sleep(time.Millisecond)
		fsm.TimersFired(ctx, 1)
	}
	return nil
}

func (*renewals) Restore(context.Context, fsm.SnapshotInfo, io.Reader) error {
	return fsm.ErrUnsupported
}

func (m *renewals) seen() (left, leftAtCommand int, ticks []int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.left, m.leftAtCommand, slices.Clone(m.ticks)
}

// startRenewals returns when the timers are set.
func startRenewals(t *testing.T, m *renewals, groupLevel int) *rig {
	r := newRig(t, func(r *rig) {
		r.cfg.Machine = func(context.Context) (fsm.Machine, error) { return m, nil }
		r.cfg.CreatedLevel, r.cfg.ClusterLevel = groupLevel, func() int { return groupLevel }
	})
	r.until("the group has its level", func() bool { return r.g.Status().Level == groupLevel })
	r.mustAdd(1, service.Session{})
	return r
}

func TestLateTimersHoldUpNoCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &renewals{count: 10_000}
		r := startRenewals(t, m, level.LateTimers)
		time.Sleep(3 * time.Second)
		began := time.Now()
		r.mustAdd(1, service.Session{})
		if _, left, _ := m.seen(); left == 0 || time.Since(began) > 2*lateTickTime {
			t.Errorf("the command has waited %s, and came before %d timers", time.Since(began), left)
		}
		if lag := r.g.Status().Machine.Timers.Lag; lag < 2*time.Second || lag > 3*time.Second {
			t.Errorf("the lag is %s", lag)
		}
		time.Sleep(9 * time.Second) // with a pause between the ticks, this would not be enough
		left, _, ticks := m.seen()
		if left != 0 || slices.Max(ticks) != int(lateTickTime/time.Millisecond) || r.g.Status().Machine.Timers != (service.TimerStatus{}) {
			t.Fatalf("%d are left after the ticks %v; %+v", left, ticks, r.g.Status().Machine.Timers)
		}

		r.close()
		r.open()
		r.until("the replay has ended", func() bool { return r.g.Status().Machine.State == "running" })
		if _, _, again := m.seen(); !slices.Equal(again, ticks) {
			t.Errorf("the replay has the ticks %v, and not %v", again, ticks)
		}
	})
}

func TestLateTimersAreOrdinaryAtAnEarlierLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &renewals{count: 60_000}
		r := startRenewals(t, m, level.LateTimers-1)
		time.Sleep(31*time.Second + time.Millisecond/2)
		if s := r.g.Status().Machine; s.State != "slow" || !strings.Contains(s.Err, "30000 have fired") {
			t.Errorf("the machine is %s: %s", s.State, s.Err)
		}
		time.Sleep(31 * time.Second)
		if _, _, ticks := m.seen(); !slices.Equal(ticks, []int{m.count}) {
			t.Errorf("the ticks are %v", ticks)
		}
	})
}

func TestStatusHasFailingTimers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startRenewals(t, &renewals{failing: fsm.FailingTimers{Count: 3, Newest: "no \xff"}}, level.LateTimers)
		if got := r.g.Status().Machine.Timers; got.Failing != 3 || got.Failure != service.ValidText("no \xff") {
			t.Errorf("%+v", got)
		}
	})
}

func TestTimerForATimeLongPastLagsFromWhenItWasSet(t *testing.T) {
	var trouble timerTrouble
	trouble.note(1, 1000, fsm.FailingTimers{})
	trouble.note(2, 1005, fsm.FailingTimers{})
	if lag := trouble.status(1010).Lag; lag != 10 {
		t.Errorf("the lag is %d", lag)
	}
}
