package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
)

// machineTimers is what the applier publishes of its state machine's timers: the next deadline, how many late timers
// fit into a tick, and whether some fail or lag. The timekeeper (ticks.go) acts on it. It is safe for concurrent use.
type machineTimers struct {
	due      deadline
	timeless atomic.Bool // the state machine has Capabilities.QueriesIgnoreTime
	hasLate  atomic.Bool // the state machine has Capabilities.LateTimers
	pace     latePace
	trouble  timerTrouble
}

// reset is called for each new state machine.
func (t *machineTimers) reset(can fsm.Capabilities) {
	t.timeless.Store(can.QueriesIgnoreTime)
	t.hasLate.Store(can.LateTimers)
	t.trouble.note(0, 0, fsm.FailingTimers{})
	t.due.set(0)
	if can.Ticks {
		t.due.set(1) // make a tick due now: its result has the next deadline
	}
}

// lateFor returns Batch.Late for a machine in a group at a feature level. The count is that of the tick's entry.
func lateFor(can fsm.Capabilities, groupLevel, count int) fsm.Late {
	if !can.LateTimers || groupLevel < level.LateTimers {
		return fsm.Late{}
	}
	return fsm.Late{Wait: true, Fire: count}
}

func isOverdue(due, now int64) bool { return due != 0 && due <= now }

const (
	// lateTickTime is how long the machine should take for a tick with late timers. Commands wait that long.
	lateTickTime = 25 * time.Millisecond
	// lateCountFirst is the count before anything is known of the timers' cost.
	lateCountFirst = 8
	// lateCountMax limits the wait if costly timers follow cheap ones.
	lateCountMax = 1000
)

// latePace is how many late timers the next tick should fire. The applier measures it on every replica, and only a
// leader uses it. It reaches the machines through the log, so they all get the same.
type latePace struct{ next atomic.Int32 }

func (p *latePace) count() int {
	if n := p.next.Load(); n > 0 {
		return int(n)
	}
	return lateCountFirst
}

// observe gets a tick that the machine has executed. Only one that leaves timers behind has used its whole count.
func (p *latePace) observe(count int, took time.Duration, leavesSome bool) {
	switch {
	case count == 0:
	case leavesSome:
		fit := int64(count) * int64(lateTickTime) / int64(max(took, 1))
		p.next.Store(int32(max(1, min(fit, 2*int64(count), lateCountMax))))
	default:
		p.next.Store(0) // the next ones may be of another kind
	}
}

// timerTrouble is what the newest batch has shown of the timers.
type timerTrouble struct {
	mu      sync.Mutex
	failing fsm.FailingTimers
	due     int64
	// since is the time of the first of the batches in a row that have left the machine overdue. A timer that is set
	// for a time long past lags only from then on.
	since int64
}

func (t *timerTrouble) note(due, now int64, failing fsm.FailingTimers) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !isOverdue(due, now) {
		t.since = 0
	} else if t.since == 0 {
		t.since = now
	}
	t.due, t.failing = due, failing
}

// status takes the cluster's time, or 0 if that is not known.
func (t *timerTrouble) status(now int64) (s service.TimerStatus) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.failing.Count > 0 {
		s.Failing, s.Failure = t.failing.Count, service.ValidText(t.failing.Newest)
	}
	if isOverdue(t.due, now) {
		s.Lag = time.Duration(max(0, now-max(t.due, t.since)))
	}
	return s
}

// deadline is the earliest time that the machine waits for.
type deadline struct {
	at      atomic.Int64  // 0 for none
	earlier chan struct{} // buffers one signal
}

// set is called only by the applier. A later deadline wakes nobody: the leader finds it when it wakes for
// the earlier one.
func (d *deadline) set(at int64) {
	if before := d.at.Swap(at); at != 0 && (before == 0 || at < before) {
		d.wake()
	}
}

// wake makes the timekeeper look at its deadlines again.
func (d *deadline) wake() { notify.Poke(d.earlier) }
