package replica

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/consumers"
)

// leadEvery is how often a leader checks its duties even if nothing has changed.
const leadEvery = 250 * time.Millisecond

// A group is quiet when its log has not grown for quietAfter. Its leader then checks its
// duties only every quietEvery, until the next command.
const (
	quietAfter = 3 * time.Second
	quietEvery = 5 * time.Second
)

// patienceOfLeader is how long a leader waits for one of its own entries, or for a call into its machine.
const patienceOfLeader = time.Second

// A leader is this replica while it leads one term. It has what the replica has found out in that term, so
// none of that can mislead it in a later one. The leaderLoop makes and drops it.
//
// A new duty is a call in the method round. Its state is a field here, whose zero value is the start of a term.
type leader struct {
	*member
	group  *Group
	timers *timers
	term   engine.Term
	began  time.Time
	// inherited is the end of the log when the term began. It covers all that earlier leaders have acknowledged.
	inherited engine.Position

	followers    followerRounds
	peersAside   atomic.Pointer[[]service.Shortage] // the other members that stand aside, or nil
	clockWarning atomic.Value                       // a string; "" unless this node's clock differs from the other voters'

	expiry resultExpiry

	consumerLeases  consumers.Leases
	consumerStalls  consumers.Stalls
	consumerBatches consumers.Batches

	// Only the leaderLoop's goroutine uses these.
	race   health.Race
	last   engine.Position // the end of the log
	busyAt time.Time       // when the log last grew, a member was short, or a state was being borrowed
}

// timers limit how often a replica acts as leader, and how long it waits. They outlive a term, or each change
// of leader would lift the limits. Only the leaderLoop's goroutine uses them.
type timers struct {
	comparedAt time.Time
	checks     stateChecks
	handOvers  handOvers
	nudges     nudges
	upgrade    upgradeAttempt
	noteClosed uint64 // the position of the newest handover note that closeNote has dealt with
}

// hasEnded reports whether the leader's term is over.
func (l *leader) hasEnded() bool {
	_, now := l.group.leaderLoop.current()
	return now != l
}

// round does each duty once, and returns how soon they are due again. Ticks and the timeouts of sessions must
// not wait for a round, so they have their own goroutine (ticks.go).
func (l *leader) round(ctx context.Context, s *engine.Status) time.Duration {
	l.followers.observe(s)
	aside := l.notePeersAside(s) // before the duties that may wait, because commands are refused by it
	l.throttle(s)
	l.renumber(ctx)
	upgrading := l.timers.upgrade.decide(ctx, l, s)
	l.closeNote(ctx)
	if !upgrading { // these wait for their entries, which are applied only after the outcome
		l.compareReplicas(ctx, s)
		l.proposeIfHealthy(ctx, l.nextLevel())
		l.proposeIfHealthy(ctx, l.nextQuota())
		l.proposeIfHealthy(ctx, l.nextLimits())
		l.expireKeys(ctx)
		l.expiry.consider(ctx, l)
		l.timers.checks.consider(ctx, l, s)
	}
	l.observeRace(ctx)
	l.timers.handOvers.consider(ctx, l, s)
	short := l.timers.nudges.nudge(ctx, l, s)
	if short || aside || l.borrower.open.Load() > 0 || s.Last != l.last { // only a group that is not quiet learns soon that a shortage is over
		l.last, l.busyAt = s.Last, time.Now()
	}
	switch {
	case upgrading:
		return upgradePollEvery
	case time.Since(l.busyAt) > quietAfter && !l.renumbering.Load() && !l.timers.handOvers.waits && l.handle.IsHealthy(patienceOfLeader):
		return quietEvery
	}
	return leadEvery
}

// propose proposes a control entry. An error is only logged, because a later round proposes the entry again.
func (l *leader) propose(ctx context.Context, body []byte) {
	if err := l.group.proposer.controlBriefly(ctx, body); err != nil {
		l.log.Debug("control entry", "kind", body[0], "err", err)
	}
}

// proposeIfHealthy is for an entry that can wait for the machine. The body is nil if none is due.
func (l *leader) proposeIfHealthy(ctx context.Context, body []byte) {
	if body != nil && l.handle.IsHealthy(patienceOfLeader) {
		l.propose(ctx, body)
	}
}

// A leaderLoop runs the leader's periodic duties. It creates a leader for each term that this replica leads, and lives as
// long as the replica.
type leaderLoop struct {
	*member
	group  *Group
	holder atomic.Pointer[leader] // its term may have ended: see current
	timers timers
	quiet  atomic.Bool   // this replica does not lead, or has had no requests for a while
	woken  chan struct{} // buffers one signal that a request has ended a quiet time
}

// current returns the engine's status with the leader of its term, which is nil unless this replica leads. Whoever
// first sees a term begin or end makes or drops the leader, because a round may last for seconds.
func (loop *leaderLoop) current() (engine.Status, *leader) {
	for {
		held := loop.holder.Load() // first, so that an old status cannot replace a later leader
		s, l := loop.consensus.status(), held
		if s.Role != engine.RoleLeader {
			l = nil
		} else if l == nil || l.term != s.Term {
			l = &leader{member: loop.member, group: loop.group, timers: &loop.timers, term: s.Term, inherited: s.Last, began: time.Now(), busyAt: time.Now()}
		}
		if l == held || loop.holder.CompareAndSwap(held, l) {
			return s, l
		}
	}
}

// run is the leaderLoop's goroutine. It begins a round at each change of the replica, and when one is due.
func (loop *leaderLoop) run(ctx context.Context) {
	timer := time.NewTimer(leadEvery)
	defer timer.Stop()
	for {
		changed := loop.group.changes.Wait()
		var again <-chan time.Time
		if s, l := loop.current(); l == nil {
			loop.quiet.Store(true)
		} else {
			if time.Since(l.busyAt) <= quietAfter { // a term's first round may wait for the former leader
				loop.quiet.Store(false)
			}
			pause := l.round(ctx, &s)
			loop.quiet.Store(pause == quietEvery)
			timer.Reset(untilNext(pause))
			again = timer.C
		}
		for waiting := true; waiting; {
			select {
			case <-changed:
				waiting = false
			case <-again:
				waiting = false
			case <-loop.woken:
				timer.Reset(untilNext(leadEvery)) // check soon, but only after the request has had its effect
			case <-ctx.Done():
				return
			}
		}
	}
}

// wake ends a quiet time. It is called for every request to this replica.
func (loop *leaderLoop) wake() {
	if loop.quiet.Load() && loop.quiet.Swap(false) {
		notify.Poke(loop.woken)
	}
}

// untilNext is the time until the clock reaches the next multiple of d. So the leaders of
// all idle groups on a node wake up together, which costs less.
func untilNext(d time.Duration) time.Duration {
	return d - time.Duration(time.Now().UnixNano()%int64(d))
}
