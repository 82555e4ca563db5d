package replica

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/service"
)

// leadEvery is how often a leader checks its duties even if nothing has changed.
const leadEvery = 250 * time.Millisecond

// A group is quiet when its log has not grown for quietAfter. Its leader then checks its
// duties only every quietEvery, until the next command.
const (
	quietAfter = 3 * time.Second
	quietEvery = 5 * time.Second
)

// lead does the leader's duties: comparisons of the replicas, outcomes of upgrades, and handing
// leadership over when this replica should not lead. Ticks have their own goroutine (ticks.go).
func (g *Group) lead(ctx context.Context) {
	timer := time.NewTimer(leadEvery)
	defer timer.Stop()
	var lastCompared time.Time
	var next handOvers
	var upgrade upgradeAttempt
	var nudged nudges
	var last engine.Position
	since := time.Now() // when the log last grew
	for {
		changed := g.changes.Wait()
		var again <-chan time.Time
		if s := g.consensus.status(); s.Role != engine.RoleLeader {
			g.peerClocks.Store(nil)
			g.peersAside.Store(nil)
			g.quiet.Store(true)
			since = time.Now()
		} else {
			g.catchUps.ofFollowers(&s)
			g.renumber(ctx)
			pause := leadEvery
			if g.decideUpgrade(ctx, s, &upgrade) {
				pause = upgradePollEvery
			}
			if time.Since(lastCompared) >= g.cfg.Limits.CompareEvery() {
				if c := g.nextComparison(s); c != nil {
					lastCompared = time.Now()
					g.proposeControl(ctx, c.encode())
				}
			}
			if raise := g.nextLevel(); raise != nil && g.a.state.healthy(patienceOfLeader) {
				g.proposeControl(ctx, raise)
			}
			if change := g.nextQuota(); change != nil && g.a.state.healthy(patienceOfLeader) {
				g.proposeControl(ctx, change)
			}
			aside := g.notePeersAside(&s)
			g.considerHandOver(ctx, s, &next)
			if g.nudge(ctx, &s, &nudged) || aside || s.Last != last { // only a group that is not quiet learns soon that a shortage is over
				last, since = s.Last, time.Now()
			}
			if pause == leadEvery && time.Since(since) > quietAfter && !g.a.renumbering.Load() && g.a.state.healthy(patienceOfLeader) {
				pause = quietEvery
			}
			g.quiet.Store(pause == quietEvery)
			timer.Reset(untilNext(pause))
			again = timer.C
		}
		for waiting := true; waiting; {
			select {
			case <-changed:
				waiting = false
			case <-again:
				waiting = false
			case <-g.leadWake:
				timer.Reset(untilNext(leadEvery)) // check soon, but only after the request has had its effect
			case <-ctx.Done():
				return
			}
		}
	}
}

// wakeLead ends a quiet time. It is called for every request to this replica.
func (g *Group) wakeLead() {
	if g.quiet.Load() && g.quiet.Swap(false) {
		select {
		case g.leadWake <- struct{}{}:
		default:
		}
	}
}

// untilNext is the time until the clock reaches the next multiple of d. So the leaders of
// all idle groups on a node wake up together, which costs less.
func untilNext(d time.Duration) time.Duration {
	return d - time.Duration(time.Now().UnixNano()%int64(d))
}

// patienceOfLeader is how long a leader waits for one of its own entries, or for a call into its machine.
const patienceOfLeader = time.Second

// proposeControl proposes a control entry. An error is only logged, because the caller
// proposes the entry again later.
func (g *Group) proposeControl(ctx context.Context, body []byte) {
	ctx, cancel := context.WithTimeout(ctx, patienceOfLeader)
	defer cancel()
	if _, err := g.control(ctx, body); err != nil {
		g.cfg.Logger.Debug("control entry", "kind", body[0], "err", err)
	}
}

// handOvers limits how often this replica tries to hand leadership over. The first attempt is
// immediate. As long as this replica should not lead, the pause grows with each attempt. So a
// group in which no replica is fit to lead changes its leader slowly.
type handOvers struct {
	after time.Time
	pause time.Duration
}

const (
	handOverPauseMin = 2 * time.Second
	handOverPauseMax = 30 * time.Second
)

func (g *Group) considerHandOver(ctx context.Context, s engine.Status, next *handOvers) {
	why, accepts := g.whyNotLead(s)
	if why == "" {
		if time.Since(next.after) > handOverPauseMax {
			next.pause = 0
		}
		return
	}
	if time.Now().Before(next.after) {
		return
	}
	to, ok := g.betterLeader(accepts)
	if ok { // the status of a quiet group's replica is seconds old
		g.AskPeers(ctx)
		to, ok = g.betterLeader(accepts)
	}
	if !ok {
		return
	}
	next.pause = min(max(2*next.pause, handOverPauseMin), handOverPauseMax)
	g.HandOver(ctx, to, why)
	next.after = time.Now().Add(next.pause)
}

// whyNotLead returns why this replica should not lead, "" if it may. The function "accepts"
// reports whether another replica may lead in its place. If "accepts" is nil, every replica
// that is fit may lead.
func (g *Group) whyNotLead(s engine.Status) (why string, accepts func(service.ReplicaStatus) bool) {
	if h := g.a.halted.Load(); h != nil {
		return "its machine is halted at " + h.What(), h.PassedBy
	}
	if !g.a.state.healthy(g.cfg.MachineStallAfter) {
		return "its machine is " + g.a.state.status(g.cfg.MachineStallAfter).State, nil
	}
	c, majority := g.clockAmongPeers(s)
	g.peerClocks.Store(&c.warning)
	// The majority of the clocks outranks the group's time, which a wrong clock may have set. A replica
	// that fits only that time would hand leadership back.
	if own := g.ownClock(); !majority && own.warning != "" {
		c = own
	}
	switch may, disk := g.cfg.MayLead, g.disk(); {
	case disk.Hangs > 0:
		return "its disk hangs", nil
	case c.accepts != nil:
		return c.warning, c.accepts
	case g.shouldMakeWay():
		return "its node is short of memory or disk", func(r service.ReplicaStatus) bool {
			return !g.cfg.isShort(r.Node) && (r.ClockAhead == nil || r.ClockAhead.Abs() <= ClockBound)
		}
	case disk.Sync >= health.SlowSync: // between similar disks, leadership would move to and fro
		return "its disk is slow", func(r service.ReplicaStatus) bool {
			return r.Disk.Sync <= disk.Sync/2 && (r.ClockAhead == nil || r.ClockAhead.Abs() <= ClockBound)
		}
	case may == nil || may(g.cfg.Self):
		return "", nil
	default:
		return "another node should lead the group", func(r service.ReplicaStatus) bool { return may(r.Node) && r.Condition == service.Fit }
	}
}

// betterLeader returns the voter to hand leadership to, or false if there is none. The given function,
// if not nil, must accept that voter. The result "" and true lets the engine choose.
func (g *Group) betterLeader(accepts func(service.ReplicaStatus) bool) (engine.NodeID, bool) {
	own := g.Report()
	if own.Membership.Voters() < 2 {
		return "", false
	}
	if g.cfg.PeerState == nil {
		return "", accepts == nil
	}
	mine := g.judged(&own, g.cfg.Self).Condition
	to := g.bestVoter(&own, func(p service.ReplicaStatus) bool {
		if g.cfg.isShort(p.Node) && mine.Works() && !g.cfg.isShort(g.cfg.Self) {
			return false // it would hand leadership back
		}
		return health.MayTakeOver(p.Condition, mine) && (accepts == nil || accepts(p))
	})
	return to, to != ""
}

// bestVoter returns another voter that the given function accepts, or "". It prefers one that is
// fit, and then the one that has applied most.
func (g *Group) bestVoter(own *health.Report, accepts func(service.ReplicaStatus) bool) engine.NodeID {
	var best service.ReplicaStatus
	for _, m := range own.Membership.Members {
		if m.ID == g.cfg.Self || m.Suffrage != engine.Voter {
			continue
		}
		p := g.judged(own, m.ID)
		fit, bestIsFit := p.Condition == service.Fit, best.Condition == service.Fit
		if accepts(p) && (best.Node == "" || fit && !bestIsFit || fit == bestIsFit && p.Applied > best.Applied) {
			best = p
		}
	}
	return best.Node
}

func works(r service.ReplicaStatus) bool { return r.Condition.Works() }

// awaitSuccessor waits briefly until the given voter may take over, or any if that is "".
func (g *Group) awaitSuccessor(ctx context.Context, to engine.NodeID) (engine.NodeID, error) {
	for began := time.Now(); g.cfg.PeerState != nil; {
		own := g.freshReport(ctx)
		if !own.Leads() {
			return "", NotLeader(g.consensus.status())
		}
		mine := g.judged(own, g.cfg.Self).Condition
		if best := g.bestVoter(own, func(p service.ReplicaStatus) bool {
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
		if p := g.judged(own, to); to != "" {
			return "", engine.ErrNotCaughtUp.Because("only a replica that is fit gets the leadership, and %s", health.Describe(&p))
		}
		return "", engine.ErrNotCaughtUp.Because("no other voter is fit to lead: see 'diarchy group status %s'", g.cfg.Identity.Name)
	}
	return to, nil
}

// HandOver hands leadership to another node. The given reason appears in the log and in
// the group's status.
func (g *Group) HandOver(ctx context.Context, to engine.NodeID, why string) {
	g.cfg.Logger.Warn("handing leadership over", "to", to, "because", why)
	g.leaders.noteHandOver(g.consensus.status().Term, why)
	ctx, cancel := context.WithTimeout(ctx, closeDrain)
	defer cancel()
	if err := g.consensus.transfer(ctx, to); err != nil {
		g.cfg.Logger.Warn("leadership was not handed over", "err", err)
		g.leaders.noteHandOver(0, "")
		return
	}
	if g.a.state.failing(g.cfg.MachineStallAfter) && g.consensus.status().Role != engine.RoleLeader {
		// This machine may never answer the callers, so they get an error now. The new
		// leader's machine may still execute their commands.
		g.a.pending.failAll(engine.ErrMaybe.Because("leadership moved to another replica (%s): the command may have happened, or may yet", why))
	}
}

// Transfer hands leadership over to a voter that is fit; with "", to any.
func (g *Group) Transfer(ctx context.Context, to engine.NodeID) error {
	s := g.consensus.status()
	switch m, ok := s.Membership.Find(to); {
	case s.Role != engine.RoleLeader:
		return NotLeader(s)
	case to == g.cfg.Self:
		return nil
	case to == "":
	case !ok:
		return engine.ErrNoSuchNode.Because("node %s is no member of this group", to)
	case m.Suffrage != engine.Voter:
		return engine.ErrInvalid.Because("node %s is a learner: promote it first", to)
	}
	to, err := g.awaitSuccessor(ctx, to)
	if err != nil {
		return err
	}
	g.leaders.noteHandOver(s.Term, "an operator asked for it")
	if err = g.consensus.transfer(ctx, to); err != nil {
		g.leaders.noteHandOver(s.Term, "")
	}
	return err
}
