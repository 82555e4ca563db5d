package idle

import (
	"time"

	"github.com/hashicorp/raft"
)

// raft's follower looks for its leader at random times, and refuses pre-votes until it has. So an election begins only
// when the slowest of a majority has looked, after up to three heartbeat timeouts. That wait saves no leader: its lease
// ends after one timeout without a majority.
//
// So a follower keeps its long timeout (pace.go) until the leader has been silent for one heartbeat timeout, and then
// makes raft look. All followers do that at about the same time, so they must take turns to ask for pre-votes.

// Timeout is the moment at which a follower gave up a silent leader.
type Timeout struct {
	Vacancy
	At time.Time
}

// RecentTimeout returns nil unless the replica has given up a leader within the last heartbeat timeout.
func (g *Group) RecentTimeout() *Timeout {
	if g == nil {
		return nil
	}
	if t := g.timeout.Load(); t != nil && time.Since(t.At) < g.heartbeat {
		return t
	}
	return nil
}

// onMissedHeartbeat is called at each of a follower's beats, from the first missing heartbeat on.
func (g *Group) onMissedHeartbeat(r *raft.Raft) {
	now, term := time.Now(), r.CurrentTerm()
	if heard := g.leaderHeard(term); !heard.IsZero() {
		g.lapsedContact.set(g.LeaderContact(r))
		// If this process was paused, the leader still needs time to replace its standing heartbeat.
		g.waitUntil = later(heard.Add(g.heartbeat), now.Add(g.heartbeat/2))
	}
	g.endReceived()
	_, leader := r.LeaderWithID()
	if leader == "" { // an election is under way, for which raft's random timeouts are right
		g.ResetTimeouts()
		return
	}
	g.calm() // raft looks only when its timeout falls
	deadline := later(r.LastContact().Add(g.heartbeat), g.waitUntil)
	if !now.Before(deadline) {
		g.timeout.Store(&Timeout{g.vacancy(leader, term, 0), now})
		g.ResetTimeouts()
		return
	}
	if due := nextMultiple(deadline, g.gatherFor); due.Before(g.due) { // rounded, so that groups share the wake-up
		g.due = due
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
