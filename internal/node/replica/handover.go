package replica

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/deadlines"
	"github.com/diarchy/diarchy/internal/node/replica/internal/pending"
	"github.com/diarchy/diarchy/internal/node/replica/internal/turns"
)

// This file moves the leadership to another replica: when this one should not lead, or when it is asked to.

// handOvers limits how often this replica tries to hand leadership over. The first attempt is
// immediate. As long as this replica should not lead, the pause grows with each attempt. So a
// group in which no replica is fit to lead changes its leader slowly.
type handOvers struct {
	after time.Time
	pause time.Duration
	waits bool // for the handovers of other groups
}

const (
	handOverPauseMin = 2 * time.Second
	handOverPauseMax = 30 * time.Second
)

// consider hands leadership over if this replica should not lead, and another can.
func (h *handOvers) consider(ctx context.Context, l *leader, s *engine.Status) {
	why, accepts := l.whyNotLead(s)
	h.waits = false
	if why == "" {
		if time.Since(h.after) > handOverPauseMax {
			h.pause = 0
		}
		return
	}
	if time.Now().Before(h.after) || !l.group.CanTransfer() {
		return
	}
	if _, ok := l.group.survey().betterLeader(accepts); !ok {
		return
	}
	failed := false
	if pacer := turns.SlowDisk(l.cfg.Neighbours); why == reasonSlowDisk {
		h.waits = !pacer.Begin(time.Now())
		if h.waits {
			return
		}
		defer func() { pacer.End(time.Now(), !failed) }()
	}
	l.group.AskPeers(ctx) // the status of a quiet group's replica is seconds old
	to, ok := l.group.survey().betterLeader(accepts)
	if !ok {
		return
	}
	if why == reasonPlace { // this replica may lead just because that one has failed, and its last status is still good
		if _, answers := l.group.askMember(ctx, to); !answers {
			return
		}
	}
	h.pause = min(max(2*h.pause, handOverPauseMin), handOverPauseMax)
	failed = !l.group.handOver(ctx, to, string(why))
	h.after = time.Now().Add(h.pause)
}

// observeRace looks how far the other members are while this replica's machine is in a long call. It begins before the
// machine counts as slow, so that it knows by then who is twice as fast.
func (l *leader) observeRace(ctx context.Context) {
	call, ok := l.handle.HealthyCall()
	if !ok || time.Since(call.Began) < l.cfg.MachineStallAfter/4 {
		return
	}
	l.group.AskPeers(ctx)
	for _, m := range l.group.survey().members() {
		l.race.Observe(call, time.Now(), &m)
	}
}

// KeepLeading makes a leader stay although it is slow or in the wrong place, until the returned function is called. It is
// for long work that would begin anew under the next leader, and would slow that one just the same.
func (g *Group) KeepLeading() (release func()) {
	g.keepers.Add(1)
	return sync.OnceFunc(func() { g.keepers.Add(-1) })
}

// KeepsLeading reports whether a call of KeepLeading is in effect.
func (g *Group) KeepsLeading() bool { return g.keepers.Load() > 0 }

// keptStallFactor multiplies the time after which a leader's machine counts as slow, during KeepLeading. It may also hang.
const keptStallFactor = 10

// A reason says why a replica should not lead.
type reason string

const (
	// reasonSlowDisk is the only reason for which the node paces its handovers.
	reasonSlowDisk reason = "its disk is slow"
	// reasonPlace is the only one with which this replica serves its clients as well as any.
	reasonPlace reason = "another node should lead the group"
)

// whyNotLead returns why this replica should not lead, "" if it may. The function "accepts"
// reports whether another replica may lead in its place. If "accepts" is nil, every replica
// that is fit may lead.
func (l *leader) whyNotLead(s *engine.Status) (why reason, accepts func(service.ReplicaStatus) bool) {
	if h := l.life().Halt(); h != nil {
		return reason("its machine is halted at " + h.What()), h.PassedBy
	}
	stays, stallAfter := l.group.keepers.Load() > 0, l.cfg.MachineStallAfter
	if stays {
		stallAfter *= keptStallFactor
	}
	if call, onlyBusy := l.handle.HealthyCall(); !l.handle.MayLead(stallAfter) {
		if onlyBusy && l.cfg.PeerState != nil {
			accepts = func(r service.ReplicaStatus) bool {
				still, _ := l.handle.HealthyCall() // it may have ended while the members were asked
				return still == call && l.race.Outruns(call, time.Now(), r.Node)
			}
		}
		return reason("its machine is " + l.handle.Status(l.cfg.MachineStallAfter).State), accepts
	}
	c, majority := l.cfg.clockAmongPeers(s)
	l.clockWarning.Store(c.warning)
	// The majority of the clocks outranks the group's time, which a wrong clock may have set. A replica
	// that fits only that time would hand leadership back.
	if own := l.cfg.ownClock(l.group.Time()); !majority && own.warning != "" {
		c = own
	}
	switch may, disk := l.cfg.MayLead, l.group.disk(); {
	case disk.Hangs > 0:
		return "its disk hangs", nil
	case c.accepts != nil:
		return reason(c.warning), c.accepts
	case l.group.leaderLoop.shouldMakeWay():
		return "its node is short of memory or disk", func(r service.ReplicaStatus) bool { return !l.cfg.isShort(r.Node) && clockAgrees(r) }
	case stays:
		return "", nil
	case l.hasLongBacklog():
		return "its machine has a long backlog", l.isFarAhead
	case turns.SlowDisk(l.cfg.Neighbours).IsSlow(disk.Sync, health.SlowSync):
		return reasonSlowDisk, func(r service.ReplicaStatus) bool {
			return turns.SlowDisk(l.cfg.Neighbours).Compare(time.Now(), disk.Sync, r.Node, r.Disk.Sync) && clockAgrees(r)
		}
	case may == nil || may(l.cfg.Self):
		return "", nil
	default:
		return reasonPlace, func(r service.ReplicaStatus) bool { return may(r.Node) && r.Condition == service.Fit }
	}
}

// hasLongBacklog reports whether the machine has been behind the log for a while, and will stay so. A slow follower that
// wins an election is such a leader.
func (l *leader) hasLongBacklog() bool {
	return l.valves.commands.Excess() > health.CatchUpMax && l.group.catchUp.observe(l.progress.Position(), l.queue.Committed()) > health.CatchUpMax
}

// isFarAhead reports whether a replica has at most a quarter of this one's backlog. So leadership does not circle
// between replicas that are about equally busy.
func (l *leader) isFarAhead(r service.ReplicaStatus) bool {
	applied, committed := l.progress.Position(), l.queue.Committed()
	return applied < committed && r.Applied >= committed-(committed-applied)/4 && clockAgrees(r)
}

// betterLeader returns the voter to hand leadership to, or false if there is none. The given function,
// if not nil, must accept that voter. The result "" and true lets the engine choose.
func (v *survey) betterLeader(accepts func(service.ReplicaStatus) bool) (engine.NodeID, bool) {
	if v.Membership.Voters() < 2 {
		return "", false
	}
	if v.cfg.PeerState == nil {
		return "", accepts == nil
	}
	mine := v.judged(v.cfg.Self).Condition
	to := v.bestVoter(func(p service.ReplicaStatus) bool {
		if v.cfg.isShort(p.Node) && mine.Works() && !v.cfg.isShort(v.cfg.Self) {
			return false // it would hand leadership back
		}
		return health.MayTakeOver(p.Condition, mine) && (accepts == nil || accepts(p))
	})
	return to, to != ""
}

// bestVoter returns another voter that the given function accepts, or "". It prefers one that is
// fit, then one in a better place, and then the one that has applied most.
func (v *survey) bestVoter(accepts func(service.ReplicaStatus) bool) engine.NodeID {
	var best service.ReplicaStatus
	for _, m := range v.Membership.Members {
		if m.ID == v.cfg.Self || m.Suffrage != engine.Voter {
			continue
		}
		p := v.judged(m.ID)
		fit, bestIsFit := p.Condition == service.Fit, best.Condition == service.Fit
		order := cmp.Or(cmp.Compare(v.cfg.LeaderRank(best.Node), v.cfg.LeaderRank(m.ID)), cmp.Compare(p.Applied, best.Applied))
		if accepts(p) && (best.Node == "" || fit && !bestIsFit || fit == bestIsFit && order > 0) {
			best = p
		}
	}
	return best.Node
}

// stepDown hands leadership over, if possible to a replica that works. Otherwise the engine chooses, as it
// would in an election.
func (l *leader) stepDown(ctx context.Context) error {
	if l.captures.areLong() { // a follower may just have begun one
		briefly, cancel := context.WithTimeout(ctx, deadlines.WithinHalf(ctx, closeTransfer))
		l.group.AskPeers(briefly)
		cancel()
	}
	return l.consensus.transfer(ctx, l.group.survey().bestVoter(func(r service.ReplicaStatus) bool { return r.Condition.Works() }))
}

// awaitSuccessor waits briefly until the given voter may take over, or any if that is "".
func (l *leader) awaitSuccessor(ctx context.Context, to engine.NodeID) (engine.NodeID, error) {
	for began := time.Now(); l.cfg.PeerState != nil; {
		v, err := l.freshSurvey(ctx)
		if err != nil {
			return "", err
		}
		mine := v.judged(l.cfg.Self).Condition
		if best := v.bestVoter(func(p service.ReplicaStatus) bool {
			return (to == "" || p.Node == to) && health.MayTakeOver(p.Condition, mine)
		}); best != "" {
			return best, nil
		}
		select {
		case <-time.After(leadEvery / 5):
			if time.Since(began) < ContactBound {
				continue
			}
		case <-ctx.Done():
		}
		if p := v.judged(to); to != "" {
			p.Name = l.cfg.NameOf(to)
			return "", engine.ErrNotCaughtUp.Because("only a replica that is fit gets the leadership, and %s", health.Describe(&p))
		}
		return "", engine.ErrNotCaughtUp.Because("no other voter is fit to lead: see 'diarchy group status %s'", l.cfg.Identity.Name)
	}
	return to, nil
}

// CanTransfer reports whether the group's present engine can hand leadership over.
func (g *Group) CanTransfer() bool { return g.consensus.checkTransfer() == nil }

// HandOver hands leadership to another node. The given reason appears in the log and in
// the group's status.
func (g *Group) HandOver(ctx context.Context, to engine.NodeID, why string) { g.handOver(ctx, to, why) }

// syncsPerHandOver is how many syncs a handover may need one after the other, on either engine.
const syncsPerHandOver = 10

// handOver is HandOver, and reports whether it has succeeded.
func (g *Group) handOver(ctx context.Context, to engine.NodeID, why string) bool {
	g.cfg.Logger.Warn("handing leadership over", "to", to, "because", why)
	ctx, cancel := context.WithTimeout(ctx, closeDrain+syncsPerHandOver*g.disk().Sync)
	defer cancel()
	if err := g.leaders.handOver(g.consensus.status().Term, why, func() error { return g.consensus.transfer(ctx, to) }); err != nil {
		g.cfg.Logger.Warn("leadership was not handed over", "err", err)
		return false
	}
	if g.a.handle.IsFailing(g.cfg.MachineStallAfter) && g.consensus.status().Role != engine.RoleLeader {
		// This machine may never answer the callers, so they get an error now. The new
		// leader's machine may still execute their commands. A restore waits on: it has no session,
		// so only this machine can tell its caller what has come of it.
		moved := engine.ErrMaybe.Because("leadership moved to another replica (%s): the command may have happened, or may yet", why)
		g.a.pending.FailUnless(moved, func(c *pending.Call) bool { return c.Control.Restores() })
	}
	return true
}

// Transfer hands leadership over to a voter that is fit; with "", to any.
func (g *Group) Transfer(ctx context.Context, to engine.NodeID) error {
	s, l := g.leaderLoop.current()
	switch m, ok := s.Membership.Find(to); {
	case l == nil:
		return NotLeader(s)
	case to == g.cfg.Self:
		return nil
	case !g.CanTransfer():
		return g.consensus.checkTransfer()
	case to == "":
	case !ok:
		return engine.ErrNoSuchNode.Because("node %s is no member of this group", g.cfg.NameOf(to))
	case m.Suffrage != engine.Voter:
		return engine.ErrInvalid.Because("node %s is a learner: promote it first", g.cfg.NameOf(to))
	}
	to, err := l.awaitSuccessor(ctx, to)
	if err != nil {
		return err
	}
	return g.leaders.handOver(s.Term, "an operator asked for it", func() error { return g.consensus.transfer(ctx, to) })
}
