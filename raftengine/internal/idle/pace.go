package idle

import (
	"time"

	"github.com/hashicorp/raft"
)

// raft's timers fire at random times. The leader has a timer for the next heartbeat to each
// follower. Each follower has a timer to check whether a heartbeat has arrived. Each timer
// wakes an idle node, which costs far more than the work that it starts. So the engine makes
// raft send and check heartbeats at moments that all groups of a node share: when the clock
// reaches a multiple of Group.beatEvery.
//
// The engine uses three effects of raft.ReloadConfig:
//
//   - The leader's random intervals grow with its heartbeat timeout. So the engine gives a
//     leader a longer timeout, and raft's own timers seldom fire. They are a reserve: if the
//     shared moments failed to come, raft would still send heartbeats, only more slowly.
//   - raft sends heartbeats at once when the timeout becomes shorter, even by a nanosecond.
//   - A follower with a longer timeout checks less often. So the engine gives a follower a
//     longer timeout while heartbeats arrive. When they stop, it restores the original timeout,
//     and raft checks at once (silent.go).

const (
	// beatsPerTimeout is the number of shared moments in a heartbeat timeout.
	beatsPerTimeout = 5
	// calmFactor multiplies the timeouts of a follower that hears from its leader. idleFactor
	// multiplies the timeouts of an idle leader. Such a leader has a standing heartbeat to each
	// follower, which replaces raft's regular heartbeats (standing.go).
	calmFactor, idleFactor = 30, 10
)

// nextMultiple returns the first time after t at which the clock shows a multiple of d.
func nextMultiple(t time.Time, d time.Duration) time.Time {
	return t.Add(d - time.Duration(t.UnixNano()%int64(d)))
}

// pace calls the method "beat" of every replica when the clock reaches a multiple of that
// replica's beatEvery. That method never waits for storage or for a peer.
func (h *hub) pace() {
	next := time.NewTimer(0)
	defer next.Stop()
	var due []*Group
	for {
		select {
		case <-next.C:
		case <-h.joined:
		case <-h.Context().Done():
			return
		}
		due = h.dueNow(due[:0])
		for _, g := range due {
			g.beat()
		}
		if len(due) > 0 {
			go h.eachLink((*link).keepAlive) // in a goroutine, since a slow peer may block it
		}
		next.Reset(h.untilDue())
	}
}

// dueNow appends to "list" the replicas whose shared moment has come. It also sets when each
// replica is due next.
func (h *hub) dueNow(list []*Group) []*Group {
	h.mu.RLock()
	defer h.mu.RUnlock()
	now := time.Now()
	for _, g := range h.groups {
		if now.Before(g.due) {
			continue
		}
		if !g.due.IsZero() {
			list = append(list, g)
		}
		g.due = nextMultiple(now, g.beatEvery)
	}
	return list
}

func (h *hub) untilDue() time.Duration {
	h.mu.RLock()
	defer h.mu.RUnlock()
	first := time.Now().Add(time.Hour)
	for _, g := range h.groups {
		if g.due.Before(first) {
			first = g.due
		}
	}
	return time.Until(first)
}

// Steer is called with each raft that the replica starts. Its timeouts are steered from then on.
func (g *Group) Steer(r *raft.Raft) {
	if g == nil {
		return
	}
	g.pacing.Lock()
	defer g.pacing.Unlock()
	g.timeouts, g.stretched, g.held = r.ReloadableConfig(), false, false
	g.raft.Store(r)
}

// beat is called at every shared moment, and when the wait for a silent leader ends.
func (g *Group) beat() {
	r := g.raft.Load()
	if r == nil {
		return // raft is being started
	}
	if s := g.received.Load(); s != nil && s == g.checkedBeat && g.skipped < beatsPerTimeout-1 && s.conn.heard.within(g.missedAfter()) {
		// This follower still has the standing heartbeat that followerBeat has checked, and the
		// leader's node still confirms it. So there is nothing to do. A change of raft's state
		// need not be noticed here, because the engine watches for it.
		g.skipped++
		return
	}
	g.checkedBeat, g.skipped = nil, 0
	if term := g.replica.LedTerm(); term != 0 {
		g.wasLeader = true
		g.leaderBeat(term)
		return
	}
	if g.wasLeader {
		g.wasLeader = false
		g.endSent()
	}
	g.followerBeat(r)
}

func (g *Group) leaderBeat(term uint64) {
	if g.CountStanding(term) < g.replica.Followers() {
		g.steadyBeats = 0
		if g.missedBeats++; g.missedBeats <= 2 {
			// The heartbeats that raft sends now will probably become standing heartbeats, so
			// raft need not send more soon.
			g.startHeartbeats(idleFactor)
		} else {
			g.startHeartbeats(2)
		}
		return
	}
	g.missedBeats = 0
	// raft's leader lease counts only heartbeats that raft itself has sent. The lease lasts one
	// heartbeat timeout, so every third shared moment is enough.
	if g.steadyBeats++; g.steadyBeats%3 == 0 {
		g.startHeartbeats(idleFactor)
	}
}

func (g *Group) followerBeat(r *raft.Raft) {
	missed, silence := g.missedAfter(), time.Since(r.LastContact())
	valid := silence < StandsFor*g.heartbeat*3/2 && time.Since(g.leaderHeard(r.CurrentTerm())) <= missed
	switch {
	case r.State() != raft.Follower || g.replica.StorageHangs():
		g.endReceived()
		g.ResetTimeouts()
	case valid:
		g.checkedBeat = g.received.Load()
		g.calm()
	case silence > missed:
		g.onMissedHeartbeat(r)
	default:
		g.calm()
	}
}

// calm gives a follower the longer timeouts.
func (g *Group) calm() {
	g.pacing.Lock()
	defer g.pacing.Unlock()
	if !g.stretched {
		_ = g.stretchTimeouts(calmFactor, 0) // raft refuses only timeouts that are too short
	}
}

// startHeartbeats makes raft send a heartbeat to every follower now. If the shared moments
// stop, raft sends the next heartbeats by itself. With a larger factor it sends them later.
func (g *Group) startHeartbeats(factor time.Duration) {
	g.pacing.Lock()
	defer g.pacing.Unlock()
	if g.replica.IsTransferring() {
		return
	}
	if g.extraTimeout--; g.extraTimeout < 0 || !g.stretched || factor != g.factor {
		g.extraTimeout = time.Millisecond
		_ = g.stretchTimeouts(factor, g.extraTimeout+1) // raft refuses only timeouts that are too short
	}
	_ = g.stretchTimeouts(factor, g.extraTimeout)
}

// ResetTimeouts gives raft its original timeouts, for elections and leadership transfers.
func (g *Group) ResetTimeouts() {
	if g == nil {
		return
	}
	g.pacing.Lock()
	defer g.pacing.Unlock()
	g.resetTimeouts()
}

// resetTimeouts needs g.pacing. It cannot fail: raft was started with these timeouts.
func (g *Group) resetTimeouts() {
	if !g.stretched && g.held == g.shouldHold() {
		return
	}
	_ = g.stretchTimeouts(1, 0)
	if g.isCandidate() { // it looks at its election timeout only when the heartbeat timeout falls
		_ = g.stretchTimeouts(1, 1)
		_ = g.stretchTimeouts(1, 0)
	}
}

// heldTimeout is added to the election timeout while the timer is held.
const heldTimeout = time.Hour

// HoldElectionTimer keeps a candidate from giving up its election. With false, its timer starts again.
func (g *Group) HoldElectionTimer(hold bool) {
	if g == nil {
		return
	}
	g.pacing.Lock()
	defer g.pacing.Unlock()
	g.holdWanted = hold
	if g.held != g.shouldHold() {
		g.resetTimeouts()
	}
}

// shouldHold is false for a leader, whose election timeout limits its transfers. The caller holds g.pacing.
func (g *Group) shouldHold() bool { return g.holdWanted && g.isCandidate() }

func (g *Group) isCandidate() bool {
	r := g.raft.Load()
	return r != nil && r.State() == raft.Candidate
}

// stretchTimeouts sets raft's heartbeat timeout to the original one times factor, plus "more". The
// election timeout is at least as long. The caller holds g.pacing.
func (g *Group) stretchTimeouts(factor, more time.Duration) error {
	c := g.timeouts
	c.HeartbeatTimeout = c.HeartbeatTimeout*factor + more
	c.ElectionTimeout = max(c.ElectionTimeout, c.HeartbeatTimeout)
	g.held = g.shouldHold()
	if g.held {
		c.ElectionTimeout += heldTimeout
	}
	g.factor, g.stretched = factor, factor > 1
	return g.raft.Load().ReloadConfig(c)
}
