package replica

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// The group's time moves only with the log. This file has the two reasons for which a leader
// proposes a tick, an entry that has nothing but the time: a deadline of the machine has come, or a
// read finds the time too old.

const (
	// tickGap is the least time between two ticks for deadlines. Deadlines that are closer share a tick.
	tickGap = 5 * time.Millisecond
	// tickGapMax is what the gap grows to while ticks fail, or leave the machine overdue.
	tickGapMax = time.Second
	// queryTimeAge is how old the group's time may be for a linearizable read.
	queryTimeAge = time.Second
	// freshenPause is how long reads take the old time after a tick for them has failed.
	freshenPause = 5 * time.Second
)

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

// wake makes keepTime look at its deadlines again.
func (d *deadline) wake() {
	select {
	case d.earlier <- struct{}{}:
	default:
	}
}

// noteCapabilities is called for each new machine.
func (a *applier) noteCapabilities() {
	a.emits.Store(a.opened.Capabilities.Events)
	a.timeless.Store(a.opened.Capabilities.QueriesIgnoreTime)
	a.due.set(0)
	if a.toldOf = map[string]bool{}; a.opened.Capabilities.Ticks {
		a.due.set(1) // make a tick due now: in its answer the machine reports its next deadline
	}
}

// noteDue records the deadline in the last result of a batch.
func (a *applier) noteDue(at int64) {
	switch {
	case a.opened.Capabilities.Ticks:
		a.due.set(at)
	case at != 0:
		a.lacks("Ticks", "sets a deadline")
	}
}

// keepTime is the goroutine that proposes a tick whenever a deadline has come, and ends the sessions
// that time out (leases.go). In between it sleeps, and the group may rest.
func (g *Group) keepTime(ctx context.Context) {
	gap := tickGap
	for ctx.Err() == nil {
		changed, due := g.changes.Wait(), g.a.due.at.Load()
		var earlier <-chan struct{}
		var alarm <-chan time.Time
		if s := g.consensus.status(); s.Role == engine.RoleLeader {
			wait, waits := g.expireSessions(ctx, uint64(s.Term))
			if earlier = g.a.due.earlier; due != 0 {
				untilDue := g.untilDue(due)
				if untilDue <= 0 {
					gap = g.tickFor(ctx, due, gap)
					continue
				}
				wait, waits = min(wait, untilDue, untilNext(quietEvery)), true // the clock may be set meanwhile
			}
			if waits {
				alarm = time.After(wait)
			}
		}
		select {
		case <-changed:
		case <-earlier:
		case <-alarm:
		case <-ctx.Done():
		}
	}
}

// untilDue returns how long it is until a tick for a deadline, by this leader's clock or by the group's time.
func (g *Group) untilDue(due int64) time.Duration {
	now, ok := g.cfg.now()
	if !ok || !g.a.state.healthy(patienceOfLeader) {
		return leadEvery
	}
	_, _, groupTime, _ := g.a.progress.get()
	return time.Unix(0, due).Sub(time.Unix(0, max(now.UnixNano(), groupTime)))
}

// tickFor proposes a tick, and returns when the next may follow. It gets and returns the gap between them.
func (g *Group) tickFor(ctx context.Context, due int64, gap time.Duration) time.Duration {
	began := time.Now()
	g.proposeControl(ctx, []byte{byte(controlTick)})
	gap = min(2*gap, tickGapMax)
	_, _, groupTime, _ := g.a.progress.get()
	if next := g.a.due.at.Load(); next == 0 || next > max(due, groupTime) {
		gap = tickGap
	}
	select {
	case <-time.After(gap - time.Since(began)):
	case <-ctx.Done():
	}
	return gap
}

// freshening lets the reads that find the group's time too old share one tick.
type freshening struct {
	mu     sync.Mutex
	done   chan struct{} // closed when the tick has ended; nil without one
	failed time.Time
}

// timeIsOld reports whether a linearizable read should first commit a newer time.
func (g *Group) timeIsOld(now time.Time) bool {
	if g.a.timeless.Load() {
		return false
	}
	_, _, groupTime, _ := g.a.progress.get()
	return groupTime < now.Add(-queryTimeAge).UnixNano()
}

// freshenTime returns nil if a linearizable read can begin. Otherwise it returns a channel that is closed when
// a tick has been applied, or has failed. Reads go on with the old time while nothing can be stored.
func (g *Group) freshenTime(now time.Time) <-chan struct{} {
	if !g.timeIsOld(now) || g.noRoom() != "" || !g.a.state.healthy(patienceOfLeader) || g.MustLead() != nil {
		return nil
	}
	f := &g.freshening
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.done == nil && time.Since(f.failed) > freshenPause && g.timeIsOld(now) { // a tick may have ended meanwhile
		f.done = make(chan struct{})
		go g.tickForReads()
	}
	return f.done
}

func (g *Group) tickForReads() {
	ctx, cancel := context.WithTimeout(g.a.ctx, patienceOfLeader)
	defer cancel()
	_, err := g.control(ctx, []byte{byte(controlTick)})
	f := &g.freshening
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil && engine.AsError(err).Code != engine.CodeNotLeader {
		f.failed = time.Now()
	}
	close(f.done)
	f.done = nil
}
