package replica

import (
	"context"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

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

// A timekeeper moves the group's time, which moves only with the log. While its replica leads, it proposes
// a tick, an entry that has nothing but the time, for two reasons: a deadline of the machine has come, or
// a read finds the time too old. It also ends the sessions that time out (leases.go).
type timekeeper struct {
	replica    *shared
	proposer   *proposer
	freshening freshening
}

func (k *timekeeper) status() service.TimerStatus {
	if now, ok := k.replica.cfg.now(); ok {
		return k.replica.machineTimers.trouble.status(now.UnixNano())
	}
	return k.replica.machineTimers.trouble.status(0)
}

// run is the goroutine that proposes a tick whenever a deadline has come, and ends the sessions
// that time out (leases.go). In between it sleeps, and the group may rest.
func (k *timekeeper) run(ctx context.Context, changes *notify.Signal) {
	gap := tickGap
	for ctx.Err() == nil {
		changed, due := changes.Wait(), k.replica.machineTimers.due.at.Load()
		var earlier <-chan struct{}
		var alarm <-chan time.Time
		if s := k.proposer.consensus.status(); s.Role == engine.RoleLeader {
			wait, waits := k.expireSessions(ctx, uint64(s.Term))
			if earlier = k.replica.machineTimers.due.earlier; due != 0 {
				untilDue := k.untilDue(due)
				if untilDue <= 0 {
					gap = k.tickFor(ctx, due, gap)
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
func (k *timekeeper) untilDue(due int64) time.Duration {
	now, ok := k.replica.cfg.now()
	if !ok || !k.replica.handle.IsHealthy(patienceOfLeader) {
		return leadEvery
	}
	_, _, groupTime, _ := k.replica.progress.Get()
	return time.Unix(0, due).Sub(time.Unix(0, max(now.UnixNano(), groupTime)))
}

// tickFor proposes a tick, and returns when the next may follow. It gets and returns the gap between them.
func (k *timekeeper) tickFor(ctx context.Context, due int64, gap time.Duration) time.Duration {
	began := time.Now()
	late := 0
	if k.replica.machineTimers.hasLate.Load() && k.replica.level.Load() >= level.LateTimers {
		late = k.replica.machineTimers.pace.count()
	}
	err := k.proposer.controlBriefly(ctx, codec.Tick(late))
	if err != nil {
		k.replica.log.Debug("a tick has failed", "err", err)
	}
	gap = min(2*gap, tickGapMax)
	_, _, groupTime, _ := k.replica.progress.Get()
	// A tick for late timers is meant to leave the machine overdue.
	if next := k.replica.machineTimers.due.at.Load(); next == 0 || next > max(due, groupTime) || late > 0 && err == nil {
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
func (k *timekeeper) timeIsOld(now time.Time) bool {
	if k.replica.machineTimers.timeless.Load() {
		return false
	}
	_, _, groupTime, _ := k.replica.progress.Get()
	return groupTime < now.Add(-queryTimeAge).UnixNano()
}

// freshenTime returns nil if a linearizable read can begin. Otherwise it returns a channel that is closed when
// a tick has been applied, or has failed. Reads go on with the old time while nothing can be stored.
func (k *timekeeper) freshenTime(now time.Time) <-chan struct{} {
	if !k.timeIsOld(now) || k.proposer.leaderLoop.noRoom() != "" || !k.replica.handle.IsHealthy(patienceOfLeader) ||
		k.proposer.consensus.mustLead() != nil {
		return nil
	}
	f := &k.freshening
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.done == nil && time.Since(f.failed) > freshenPause && k.timeIsOld(now) { // a tick may have ended meanwhile
		f.done = make(chan struct{})
		go k.tickForReads()
	}
	return f.done
}

func (k *timekeeper) tickForReads() {
	err := k.proposer.tick(k.replica.ctx)
	f := &k.freshening
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil && engine.AsError(err).Code != engine.CodeNotLeader {
		f.failed = time.Now()
	}
	close(f.done)
	f.done = nil
}
