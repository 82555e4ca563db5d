package replica

import (
	"context"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/service"
)

// This file measures what package health needs to know of a replica and its followers.

// catchUps has the times that this replica's machine and its followers take to catch up.
type catchUps struct {
	mu        sync.Mutex
	machine   health.Rounds
	term      engine.Term // of the leadership that "followers" belongs to
	followers map[engine.NodeID]health.Rounds
}

func (c *catchUps) ofMachine(applied, committed engine.Position) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.machine.Observe(time.Now(), applied, committed)
}

// ofFollowers takes a leader's status. The method "lead" calls it often enough while the log grows.
func (c *catchUps) ofFollowers(s *engine.Status) map[engine.NodeID]health.Follower {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.term != s.Term {
		c.term, c.followers = s.Term, nil
	}
	now, rounds, out := time.Now(), map[engine.NodeID]health.Rounds{}, map[engine.NodeID]health.Follower{}
	for _, p := range s.Peers {
		r := c.followers[p.Node]
		took := r.Observe(now, p.Match, s.Commit)
		rounds[p.Node], out[p.Node] = r, health.Follower{CatchUp: took, New: !r.HasCaughtUp(), Silence: max(0, now.Sub(p.Contact))}
	}
	c.followers = rounds
	return out
}

// Report is what this replica tells others about itself.
func (g *Group) Report() health.Report {
	s := g.consensus.status()
	r := health.Report{Status: g.statusWith(s), Incarnation: g.cfg.Identity.Incarnation, Membership: s.Membership, Peers: s.Peers}
	opened, _ := g.a.state.openedAs()
	r.Durable = opened.Capabilities.Durable
	if s.Role == engine.RoleLeader {
		r.Followers, r.NoRoom, r.SnapshotBytes = g.catchUps.ofFollowers(&s), g.noRoom(), g.wayBack.snapshotBytes()
	}
	return r
}

// judged returns what this leader knows of a member, with its condition. Without PeerState, only
// what the leader sees itself can count against the member.
func (g *Group) judged(own *health.Report, id engine.NodeID) (s service.ReplicaStatus) {
	switch {
	case id == g.cfg.Self:
		s = own.Status
	case g.cfg.PeerState == nil:
		s = service.ReplicaStatus{Reachable: true, Machine: service.MachineStatus{State: phaseRunning.String()}}
	default:
		s, _ = g.cfg.PeerState(id)
	}
	s.Node, s.Name = id, string(id)
	s.Condition, s.CatchUp = health.Replica(&s, own)
	return s
}

// AskPeers brings PeerState up to date for the members that this leader hears from.
func (g *Group) AskPeers(ctx context.Context) {
	var asking sync.WaitGroup
	for _, p := range g.consensus.status().Peers {
		if g.cfg.AskPeer != nil && time.Since(p.Contact) < ContactBound {
			asking.Go(func() { g.cfg.AskPeer(ctx, p.Node) })
		}
	}
	asking.Wait()
}

func (g *Group) freshReport(ctx context.Context) *health.Report {
	g.AskPeers(ctx)
	own := g.Report()
	return &own
}
