package idle

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/system/neterr"
	"github.com/hashicorp/raft"
)

// When a process ends, its host closes its connections, and refuses new ones. A sound node closes connections
// too (link.go), so only the refusal counts. One dial serves all groups.

const (
	// A process that is ending may still accept a connection, and then resets it. So a dial that fails in
	// another way is repeated, after a pause that doubles.
	checkTries = 5
	checkPause = 5 * time.Millisecond
	// An election takes up to five round trips, with a new connection and TLS. It also takes the syncs of two
	// votes, for which there is Group.patience, and waits for the node's other elections.
	electionRoundTrips = 5
	electionWork       = 2 * time.Millisecond
)

// Vacancy is the loss of a leader.
type Vacancy struct {
	Leader raft.ServerID
	Term   uint64        // in which it led
	Turn   time.Duration // how long a voter may campaign before the next one does
	Spread int           // the same for all replicas of a group, and random among groups
}

func (g *Group) vacancy(leader raft.ServerID, term uint64, extraTurn time.Duration) Vacancy {
	return Vacancy{Leader: leader, Term: term, Turn: g.patience + extraTurn, Spread: int(g.group.ID[15])}
}

type leadership struct {
	node engine.NodeID
	term uint64
}

// checkLeader is called when a node's connection for heartbeats has ended. If its process has ended too,
// checkLeader tells the replicas that follow it.
func (h *hub) checkLeader(node engine.NodeID) {
	for try := 0; try < checkTries && len(h.followersOf(node)) > 0; try++ {
		ctx, cancel := context.WithTimeout(h.Context(), linkDialTimeout)
		began := time.Now()
		c, err := h.Streams.Dial(ctx, node, engine.PlaneRaft, engine.GroupIdentity{})
		roundTrip := time.Since(began)
		cancel()
		_, answered := errors.AsType[*engine.RefusedError](err)
		switch {
		case err == nil:
			_ = c.Close()
			return
		case neterr.Is(err, syscall.ECONNREFUSED):
			followers := h.followersOf(node)
			turn := electionRoundTrips*roundTrip + time.Duration(len(followers))*electionWork
			for g, l := range followers {
				g.replica.LeaderEnded(g.vacancy(raft.ServerID(node), l.term, turn))
			}
			return
		case answered, errors.Is(err, context.DeadlineExceeded), !notify.Sleep(h.Context(), checkPause<<try):
			return
		}
	}
}

// followersOf returns the replicas that have had their last heartbeat from a node. raft may have forgotten that
// leader already, at the request of a voter that has noticed its end sooner.
func (h *hub) followersOf(node engine.NodeID) map[*Group]leadership {
	followers := map[*Group]leadership{}
	h.mu.RLock()
	defer h.mu.RUnlock()
	for _, g := range h.groups {
		if last := g.lastLeader.Load(); last != nil && last.node == node {
			followers[g] = *last
		}
	}
	return followers
}

func (g *Group) noteLeader(l leadership) {
	if last := g.lastLeader.Load(); last == nil || *last != l {
		g.lastLeader.Store(new(l))
	}
}
