package replica

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A follower serves a linearizable read by asking its engine for a position, and waiting until its own
// machine has applied that. This takes one round trip, and a forwarded read takes two. It is only a short
// cut: whatever goes wrong, the read is left to the leader.
const (
	// A follower waits for its machine as long as its question took, because forwarding would cost about
	// that much more. But it waits at least applyWaitMin, which a busy machine needs now and then.
	applyWaitMin = 10 * time.Millisecond
	// followerRest is how long a follower that was too slow leaves all reads to the leader.
	followerRest = time.Second
)

// followerReads decides whether a follower tries to serve linearizable reads.
type followerReads struct {
	pays atomic.Bool          // the engine can do it, and followsLeader
	rest atomic.Pointer[rest] // nil unless the follower was too slow
}

// rest lasts until a time, and until the machine has applied the position that a read has waited for in vain.
type rest struct {
	until  time.Time
	missed engine.Position
}

// followsLeader reports whether a replica is a member that knows the leader, and does not lead itself.
func followsLeader(s *engine.Status, self engine.NodeID) bool {
	_, member := s.Membership.Find(self)
	return (s.Role == engine.RoleFollower || s.Role == engine.RoleLearner) && s.Leader != "" && member
}

// ReadsAsFollower reports whether QueryAsFollower is likely to be quicker than forwarding.
func (g *Group) ReadsAsFollower() bool {
	f := &g.following
	if !f.pays.Load() || g.StandsAside() || g.a.captures.holdsUp() {
		return false
	}
	if g.a.compared.Load().HasDispute() { // this replica's state may be the one that differs
		return false
	}
	if now, ok := g.cfg.now(); !ok || g.timekeeper.timeIsOld(now) { // only the leader can commit a newer time
		return false
	}
	if r := f.rest.Load(); r != nil {
		if time.Now().Before(r.until) || g.a.progress.Position() < r.missed {
			return false
		}
		f.rest.CompareAndSwap(r, nil)
	}
	return g.a.handle.IsHealthy(g.cfg.MachineStallAfter)
}

// QueryAsFollower is like QueryAsync, for linearizable reads on a follower. A read that this replica cannot
// serve, or not within GroupConfig.MachineStallAfter, gets ErrNotLeader. The caller should forward it.
func (g *Group) QueryAsFollower(ctx context.Context, reads []service.ReadQuery, done func(i int, a service.Answer, err error)) {
	if len(reads) == 0 {
		return
	}
	f := &followerBatch{caller: ctx, reply: done, asked: time.Now(), isSealed: g.consensus.watchSeal()}
	f.open.Store(int64(len(reads)))
	f.readBatch = readBatch{g: g, reads: reads, done: f.answer, mayBlock: true}
	f.ctx, f.cancel = context.WithTimeout(ctx, g.cfg.MachineStallAfter)
	if g.a.captures.areLong() {
		timeOut := f.cancel
		stop := g.a.captures.afterHoldUp(timeOut)
		f.cancel = func() { stop(); timeOut() }
	}
	if g.closing.Load() || !g.consensus.readsAtFollowers() {
		f.fail(engine.ErrNotLeader)
		return
	}
	g.consensus.readIndexAtFollower(f.ctx, func(at engine.Position, err error) { go f.serve(at, err) })
}

// followerBatch is the reads of one call of QueryAsFollower.
type followerBatch struct {
	readBatch // its context has the time limit
	cancel    context.CancelFunc
	caller    context.Context
	reply     func(i int, a service.Answer, err error)
	asked     time.Time
	isSealed  func() bool  // the group has left the engine that was asked
	open      atomic.Int64 // reads without an answer
}

// serve asks the machine once it has applied the position that the engine has named.
func (f *followerBatch) serve(at engine.Position, err error) {
	g := f.g
	if err == nil && g.a.progress.Position() < at {
		ctx, cancel := context.WithTimeout(f.ctx, max(time.Since(f.asked), applyWaitMin))
		err = g.a.progress.WaitAt(ctx, at) // a waiter ends the applier's gathering
		cancel()
		if err != nil && f.caller.Err() == nil && !f.isSealed() {
			g.following.rest.Store(&rest{time.Now().Add(followerRest), at})
		}
	}
	if err == nil && f.isSealed() {
		err = errors.New("the group has switched its engine") // the position says nothing about the next engine's commands
	}
	f.askUnless(err)
}

// answer passes on an answer, or an error that the leader would give too. Other errors become ErrNotLeader.
func (f *followerBatch) answer(i int, a service.Answer, err error) {
	g := f.g
	switch {
	case err == nil, errors.Is(err, engine.ErrTooLarge), errors.Is(err, engine.ErrInvalid), errors.Is(err, engine.ErrUnsupported):
		g.a.metrics.readsServed.Inc()
	case f.caller.Err() != nil:
		if _, ok := errors.AsType[*engine.Error](err); !ok {
			err = engine.ErrDeadline.Because("this replica has not applied that far in time: %v", err)
		}
	default:
		if f.ctx.Err() != nil {
			g.following.rest.CompareAndSwap(nil, &rest{until: time.Now().Add(followerRest)})
		}
		g.a.metrics.readsPassedOn.Inc()
		err = engine.ErrNotLeader.Because("this follower cannot serve the read: %v", err)
	}
	if f.open.Add(-1) == 0 {
		f.cancel()
	}
	f.reply(i, a, err)
}
