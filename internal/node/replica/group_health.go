package replica

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// This file measures what package health needs to know of a replica and its followers.

// machineRounds measures the time that this replica's machine takes to catch up.
type machineRounds struct {
	mu     sync.Mutex
	rounds health.Rounds
}

func (m *machineRounds) observe(applied, committed engine.Position) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rounds.Observe(time.Now(), applied, committed)
}

// followerRounds measures the times that the followers of a leader take to catch up.
type followerRounds struct {
	mu     sync.Mutex
	rounds map[engine.NodeID]health.Rounds
}

// observe takes the leader's status. Its rounds call it often enough while the log grows.
func (f *followerRounds) observe(s *engine.Status) map[engine.NodeID]health.Follower {
	f.mu.Lock()
	defer f.mu.Unlock()
	now, rounds, out := time.Now(), map[engine.NodeID]health.Rounds{}, map[engine.NodeID]health.Follower{}
	for _, p := range s.Peers {
		r := f.rounds[p.Node]
		took := r.Observe(now, p.Match, s.Commit)
		rounds[p.Node], out[p.Node] = r, health.Follower{CatchUp: took, New: !r.HasCaughtUp(), Silence: max(0, now.Sub(p.Contact))}
	}
	f.rounds = rounds
	return out
}

// Report is what this replica tells others about itself.
func (g *Group) Report() health.Report {
	s, l := g.leaderLoop.current()
	r := health.Report{Status: g.statusWith(s, l), Incarnation: g.cfg.Identity.Incarnation, Membership: s.Membership, Peers: s.Peers}
	opened, _ := g.a.handle.OpenedAs()
	r.Durable, r.Unused = opened.Capabilities.Durable, s.Unused
	if l != nil {
		r.Followers, r.NoRoom, r.SnapshotBytes = l.followers.observe(&s), g.leaderLoop.noRoom(), g.roomMaker.snapshotBytes()
	}
	return r
}

// A survey is what a leader knows of the members at one moment. Who may take over (handover.go) and which
// member may go (group_change.go) is decided from it.
type survey struct {
	health.Report
	cfg *GroupConfig
}

func (g *Group) survey() *survey { return &survey{g.Report(), &g.cfg} }

// judged returns what this leader knows of a member, with its condition. Without PeerState, only
// what the leader sees itself can count against the member.
func (v *survey) judged(id engine.NodeID) (s service.ReplicaStatus) {
	switch {
	case id == v.cfg.Self:
		s = v.Status
	case v.cfg.PeerState == nil:
		s = service.ReplicaStatus{Reachable: true, Machine: service.MachineStatus{State: life.Running.String()}}
	default:
		s, _ = v.cfg.PeerState(id)
	}
	s.Node, s.Name = id, string(id)
	s.Condition, s.CatchUp = health.Replica(&s, &v.Report)
	return s
}

// members returns all members, judged.
func (v *survey) members() (all []service.ReplicaStatus) {
	for _, m := range v.Membership.Members {
		all = append(all, v.judged(m.ID))
	}
	return all
}

// AskPeers brings PeerState up to date for the members that this leader hears from.
func (g *Group) AskPeers(ctx context.Context) {
	var asking sync.WaitGroup
	for _, p := range g.consensus.status().Peers {
		if g.cfg.AskPeer != nil && isLive(p) {
			asking.Go(func() { g.cfg.AskPeer(ctx, p.Node) })
		}
	}
	asking.Wait()
}

// freshSurvey asks the members first. It returns ErrNotLeader if this replica no longer leads.
func (l *leader) freshSurvey(ctx context.Context) (*survey, error) {
	l.group.AskPeers(ctx)
	if v := l.group.survey(); v.Leads() {
		return v, nil
	}
	return nil, NotLeader(l.consensus.status())
}

// ContactBound is the longest silence after which a voter still counts as live.
const ContactBound = health.SilenceMax

func isLive(p engine.PeerProgress) bool { return time.Since(p.Contact) < ContactBound }

// hears reports whether a member is this replica, or one of the given peers that is live.
func (c *GroupConfig) hears(peers []engine.PeerProgress, id engine.NodeID) bool {
	return id == c.Self || slices.ContainsFunc(peers, func(p engine.PeerProgress) bool { return p.Node == id && isLive(p) })
}

// peer is PeerState, or knows nothing if that is nil.
func (c *GroupConfig) peer(id engine.NodeID) (service.ReplicaStatus, bool) {
	if c.PeerState == nil {
		return service.ReplicaStatus{}, false
	}
	return c.PeerState(id)
}

// makesProgress reports whether another replica's machine executes the log, or will by itself.
func makesProgress(m *service.MachineStatus) bool {
	return slices.Contains([]string{life.Starting.String(), life.Replaying.String(), life.Running.String(), life.ShownSlow}, m.State)
}
