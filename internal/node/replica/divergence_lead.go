package replica

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/flow/stall"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/digests"
)

// This file is the leader's part in finding divergence: it proposes the comparisons of digests, runs the consistency checks,
// and rebuilds the replicas that a check has quarantined.

// firstReportWithin is how long a new leader waits for a voter whose status it lacks. That voter's digest may decide between
// two others, and a dispute stops the group. It is less than quietAfter, so a round follows soon.
const firstReportWithin = 2 * time.Second

// compareReplicas proposes a comparison if one is due.
func (l *leader) compareReplicas(ctx context.Context, s *engine.Status) {
	every := l.cfg.Limits.CompareEvery()
	if l.borrower.open.Load() > 0 { // a lender waits for the next point
		every = min(every, time.Second)
	}
	if time.Since(l.timers.comparedAt) >= every {
		if c := l.nextComparison(s); c != nil {
			l.timers.comparedAt = time.Now()
			l.propose(ctx, c.Encode())
		} else {
			l.settleDispute(ctx, s)
		}
	}
}

// settleDispute quarantines a replica if a voter that has returned makes a majority against it.
func (l *leader) settleDispute(ctx context.Context, s *engine.Status) {
	own := l.compared.Load()
	if !own.VotersDisagree(s.Membership) || l.cfg.PeerState == nil {
		return
	}
	if id := digests.Outvoted(own, l.collectDigests(s.Membership, own)); id != "" {
		l.log.Error("quarantining a replica: its results differ from the majority's", "replica", l.cfg.NameOf(id))
		l.propose(ctx, append([]byte{byte(codec.ControlQuarantine)}, id...))
	}
}

// nextComparison collects the members' digests and returns the comparison to propose,
// nil if there is none.
func (l *leader) nextComparison(s *engine.Status) *digests.Comparison {
	own := l.compared.Load()
	if own == nil || l.cfg.PeerState == nil || l.isDistrusted() {
		return nil
	}
	if len(s.Membership.Members) < 2 && !l.handle.IsHealthy(patienceOfLeader) {
		return nil // no state machine would execute the entry
	}
	members := l.collectDigests(s.Membership, own)
	_, number, _, _ := l.progress.Get()
	return digests.Next(own, members, number)
}

// logLastDigest lets a lone voter that is closing log the digest of its last command, so that its next replay can be
// compared to the end. One entry marks the point, and the next has its digest. Other groups go on without this replica.
func (g *Group) logLastDigest(ctx context.Context) {
	s, l := g.leaderLoop.current()
	if l == nil || s.Membership.Voters() != 1 || g.consensus.volatile() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, patienceOfLeader)
	defer cancel()
	for range 2 {
		c := l.nextComparison(&s)
		if c == nil {
			return
		}
		if _, err := g.proposer.controlUnchecked(ctx, c.Encode()); err != nil {
			return // the next replay has less to compare
		}
	}
}

func (l *leader) collectDigests(ms engine.Membership, own *service.DigestReport) []digests.Member {
	var members []digests.Member
	for _, m := range ms.Members {
		h := digests.Member{Node: m.ID, Voter: m.Suffrage == engine.Voter}
		if m.ID == l.cfg.Self {
			h.Report = own
		} else if p, ok := l.cfg.PeerState(m.ID); ok && p.Reachable {
			if h.Expected = makesProgress(&p.Machine); h.Expected {
				h.Report = p.Digests
			} else {
				h.NoMachine = true
			}
		} else {
			h.Expected = h.Voter && time.Since(l.began) < firstReportWithin
		}
		members = append(members, h)
	}
	return members
}

// stateChecks is the leader's duty to open checks of the states, to collect their results, and to rebuild the replicas that
// they have quarantined. Only the leaderLoop's goroutine uses it, but for "rebuilding".
type stateChecks struct {
	open     engine.Position // the check that was last seen open
	openedAt time.Time       // when it was first seen
	dueAt    time.Time       // since when the next is due; zero while it is not

	rebuilding   atomic.Bool // the goroutine of a rebuild runs; only that one uses the next three fields meanwhile
	rebuildAfter time.Time
	rebuildTime  stall.Timeout
	rebuildPause time.Duration
}

// A rebuild that fails is tried again with exponential backoff. One try has rebuildWithin, and more for a large state.
const (
	rebuildPauseMin = 5 * time.Second
	rebuildPauseMax = time.Hour
	rebuildWithin   = 10 * time.Minute
)

func (c *stateChecks) consider(ctx context.Context, l *leader, s *engine.Status) {
	if l.level.Load() < level.StateChecks || !l.handle.IsHealthy(patienceOfLeader) {
		return
	}
	if l.stateVerdict().Open.At == 0 && l.whyNotCheckable(s) != nil {
		return
	}
	p := l.group.panel(s)
	if l.captures.confirm(p.LongestCapture()) {
		p = l.group.panel(s) // the leader may no longer take part
	}
	if open := p.Report.States.Open.At; open != 0 {
		if c.open != open {
			c.open, c.openedAt, c.dueAt = open, time.Now(), time.Time{}
		}
		if r := p.Results(time.Since(c.openedAt)); r != nil {
			l.propose(ctx, r.Encode())
		}
		return
	}
	if c.rebuilding.Load() { // its end would void a check
		return
	}
	if id := p.NextToRebuild(); id != "" && l.cfg.SendState != nil && !time.Now().Before(c.rebuildAfter) {
		c.rebuilding.Store(true)
		l.group.loops.Go(func() { c.rebuild(ctx, l.group, id, rebuildWithin+100*p.Report.States.Cost) })
	} else if c.mayOpen(p) {
		l.propose(ctx, []byte{byte(codec.ControlCheckStates)})
	}
}

func (c *stateChecks) mayOpen(p *digests.Panel) bool {
	if !p.IsCheckDue() {
		c.dueAt = time.Time{}
		return false
	}
	if c.dueAt.IsZero() {
		c.dueAt = time.Now()
	}
	return !p.PutsOffCheck(time.Since(c.dueAt))
}

// panel may be called once a state machine has run.
func (g *Group) panel(s *engine.Status) *digests.Panel {
	own := g.Status()
	p := &digests.Panel{Report: own.Digests, Members: []service.ReplicaStatus{own}}
	p.Now, _ = g.cfg.now()
	for _, m := range s.Membership.Members {
		if m.ID == g.cfg.Self {
			continue
		}
		r, known := g.cfg.peer(m.ID)
		if !known || !r.Reachable || r.Err != "" {
			r = service.ReplicaStatus{}
		}
		r.Node, r.Suffrage = m.ID, m.Suffrage.String()
		p.Members = append(p.Members, r)
	}
	return p
}

// rebuild gives a quarantined member the leader's state.
func (c *stateChecks) rebuild(ctx context.Context, g *Group, id engine.NodeID, within time.Duration) {
	defer g.changes.Raise()
	defer c.rebuilding.Store(false)
	ctx, cancel := c.rebuildTime.Begin(ctx, within)
	defer cancel()
	log := g.cfg.Logger.With("replica", g.cfg.NameOf(id))
	log.Warn("a replica is given the majority's state")
	err := g.cfg.SendState(ctx, id)
	if err == nil {
		err = g.proposer.proposeForEach(ctx, codec.ControlReadmit, id)
	}
	if err == nil {
		c.rebuildPause = 0
		log.Info("the replica is rebuilt")
		return
	}
	c.rebuildPause = min(max(2*c.rebuildPause, rebuildPauseMin), rebuildPauseMax)
	c.rebuildAfter = time.Now().Add(c.rebuildPause)
	log.Warn("the replica was not rebuilt", "err", err, "retry_in", c.rebuildPause)
}

// A requested check is repeated for members that were writing another state. A group under load may always have one.
const (
	checkAttemptsMax = 10
	busyPollEvery    = 200 * time.Millisecond
)

// CheckStates, called on the leader, returns the verdict of a check that begins after the call (see service.Service.CheckStates).
func (g *Group) CheckStates(ctx context.Context) (service.StateReport, error) {
	if err := cmp.Or(g.MustLead(), g.barrier.awaitReadIndex(ctx), g.proposer.followLevel(ctx)); err != nil {
		return service.StateReport{}, err
	}
	if g.a.level.Load() < level.StateChecks {
		return service.StateReport{}, engine.ErrUnsupported.Because(
			"checks of states need feature level %d: finish the upgrade of the cluster", level.StateChecks)
	}
	g.AskPeers(ctx) // the status of a quiet group's replica is seconds old
	for attempt := 1; ; attempt++ {
		p, err := g.checkOnce(ctx)
		if err != nil {
			return service.StateReport{}, err
		}
		if attempt == checkAttemptsMax || !p.IsWorthRepeating() {
			return g.stateReport(p), nil
		}
		err = g.awaitWriters(ctx)
		if err != nil {
			return service.StateReport{}, err
		}
	}
}

// checkOnce returns what the leader knows after the verdict of a check that begins after the call.
func (g *Group) checkOnce(ctx context.Context) (*digests.Panel, error) {
	for after := g.a.progress.Position(); ; {
		changed, s, v := g.changes.Wait(), g.consensus.status(), g.a.stateVerdict()
		var err error
		switch {
		case v.Last.At > after:
			return g.panel(&s), nil
		case s.Role != engine.RoleLeader:
			err = NotLeader(s)
		case v.Open.At == 0:
			if err = g.a.whyNotCheckable(&s); err == nil {
				_, err = g.proposer.control(ctx, []byte{byte(codec.ControlCheckStates)})
			}
		}
		if err != nil && !errors.Is(err, engine.ErrMaybe) {
			return nil, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, engine.ErrDeadline.Because(
				"the check has no verdict yet, and goes on: see 'diarchy group status %s'", g.cfg.Identity.Name)
		}
	}
}

// awaitWriters returns when the members have finished the states that they are writing now.
func (g *Group) awaitWriters(ctx context.Context) error {
	for began := time.Now(); ; {
		waited := time.Since(began)
		g.AskPeers(ctx)
		s := g.consensus.status()
		if s.Role != engine.RoleLeader {
			return NotLeader(s)
		}
		writer := g.panel(&s).WritingFor(waited)
		if writer == nil {
			return nil
		}
		if !notify.Sleep(ctx, busyPollEvery) {
			return engine.ErrDeadline.Because("the check waits for %s, which is writing its state for %s: try again later",
				g.cfg.NameOf(writer.Node), writer.Capture.For)
		}
	}
}

func (g *Group) stateReport(p *digests.Panel) service.StateReport {
	rep := service.StateReport{Number: p.Report.States.Last.Number}
	for i := range p.Members {
		r := &p.Members[i]
		line := service.CheckedReplica{Node: r.Node, Name: g.cfg.NameOf(r.Node)}
		line.Outcome, line.Detail = p.Outcome(r)
		rep.Replicas = append(rep.Replicas, line)
	}
	return rep
}
