package health

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// Reports has the reports on one group's replicas. Nodes that have not answered are missing.
type Reports map[engine.NodeID]Report

// Best returns the leader's report. If the leader sent none, it returns the best report about the
// leader (see isBetter).
func (rs Reports) Best() (best Report) {
	for _, r := range rs {
		if isBetter(&r, &best) {
			best = r
		}
	}
	return best
}

// Settled returns the group's present members. It returns false unless a leader has reported members
// that are committed, and no replica knows of later ones: just after a change, followers and the former
// leader can still have the members from before it.
func (rs Reports) Settled() (engine.Membership, bool) {
	leader := rs.Best()
	settled := leader.Leads() && leader.Membership.Committed
	for _, r := range rs {
		if r.Incarnation == leader.Incarnation && r.Membership.Committed && r.Membership.ID > leader.Membership.ID {
			settled = false
		}
	}
	return leader.Membership, settled
}

// isBetter reports whether a is better than the other report. The leader's own report
// is best, then any report that names a leader. Among equals, the newer term is better, then
// the newer membership.
func isBetter(a, than *Report) bool {
	rank := func(r *Report) int {
		switch {
		case r.Leads():
			return 2
		case r.Status.Leader != "":
			return 1
		}
		return 0
	}
	if rank(a) != rank(than) {
		return rank(a) > rank(than)
	}
	if a.Status.Term != than.Status.Term {
		return a.Status.Term > than.Status.Term
	}
	return a.Membership.ID > than.Membership.ID
}

// Group judges a group and each of its replicas. Its advice proposes no new replica on the nodes
// that are known to be away.
func Group(s *catalogue.State, g *catalogue.Group, reports Reports, away ...engine.NodeID) service.GroupStatus {
	leader := reports.Best()
	gs := service.GroupStatus{GroupInfo: g.GroupInfo, Term: leader.Status.Term, Leader: leader.Status.Leader, Membership: leader.Membership}
	ids := slices.AppendSeq(slices.Clone(g.Placed), maps.Keys(reports))
	for _, m := range gs.Membership.Members {
		ids = append(ids, m.ID)
	}
	h, answering, working := &gs.Health, 0, Spread{}
	for _, id := range service.SortedIDs(ids) {
		r := replicaStatus(s, id, reports, &leader)
		gs.Replicas = append(gs.Replicas, r)
		if isVoter(&r) && answers(&r) {
			answering++
		}
		if isVoter(&r) && r.Condition.Works() {
			h.Working++
			working[ZoneOf(s, id)]++
		}
	}
	h.Voters, h.Wanted = gs.Membership.Voters(), s.WantedVoters(g, gs.Membership)
	h.Serves = leader.Leads() && Of(&gs, leader.Status.Node).Condition.Works() && answering >= quorum(h.Voters)
	h.Tied, h.Standby = g.IsTied(), standbyOf(s, g, &leader)
	if h.Serves {
		setSurvival(s, h, working)
		h.Serves = !isStoppedByDispute(&gs, leader.Status.Digests) // it still has a quorum, so it holds up no restart
	}
	h.MoveAdvances = moveAdvances(g.Move, &gs, &leader)
	h.Problems, gs.Problems = groupProblems(s, g, &gs, reports, &leader, away), []string{}
	for _, p := range h.Problems {
		gs.Problems = append(gs.Problems, p.Text)
	}
	slices.SortStableFunc(h.Problems, worstFirst)
	return gs
}

// setSurvival notes which losses a group survives with the given voters.
func setSurvival(s *catalogue.State, h *service.GroupHealth, working Spread) {
	survives := Survives(h.Voters, working)
	h.Survives = survives.Nodes
	if HasZones(s) {
		h.SurvivesZones, h.NeedsZones = survives.Zones, survives.Needs
	}
}

func quorum(voters int) int { return voters/2 + 1 }

func isVoter(r *service.ReplicaStatus) bool { return r.Suffrage == engine.Voter.String() }

func answers(r *service.ReplicaStatus) bool { return r.Reachable && r.Err == "" }

// Of returns a node's replica from a group's status. If there is none, the result is unreachable.
func Of(gs *service.GroupStatus, id engine.NodeID) *service.ReplicaStatus {
	for i := range gs.Replicas {
		if gs.Replicas[i].Node == id {
			return &gs.Replicas[i]
		}
	}
	return &service.ReplicaStatus{Node: id, Condition: service.Unreachable}
}

// HasLeader reports whether a group's status comes from its leader.
func HasLeader(gs *service.GroupStatus) bool {
	return Of(gs, gs.Leader).Role == engine.RoleLeader.String()
}

// replicaStatus is the status that one replica reported, with additions from the leader's report.
func replicaStatus(state *catalogue.State, id engine.NodeID, reports Reports, leader *Report) service.ReplicaStatus {
	rep, ok := reports[id]
	s := rep.Status
	if !ok {
		s = service.ReplicaStatus{Lag: -1, SnapshotProgress: -1}
	}
	s.Node = id
	if s.Name == "" {
		s.Name = state.NameOf(id)
	}
	if m, member := leader.Membership.Find(id); member {
		s.Suffrage = m.Suffrage.String()
	} else if len(leader.Membership.Members) > 0 {
		s.Suffrage = "none"
	}
	s.Condition, s.CatchUp = Replica(&s, leader)
	if !leader.Leads() || id == leader.Status.Node {
		return s
	}
	if why := leader.Stuck[id]; why != "" && ok {
		s.Warning = strings.TrimSuffix("it makes no progress: "+why+"; "+s.Warning, "; ")
	}
	for _, p := range leader.Peers {
		if p.Node != id {
			continue
		}
		has := p.Match
		if has == 0 { // the replica has not acknowledged an entry to this leader yet: estimate the lag from both logs
			if !answers(&s) {
				continue
			}
			has = min(s.Last, leader.Status.Last)
		}
		s.Lag = leader.Status.Between(has, leader.Status.Last)
		switch f, measured := leader.Followers[id]; {
		case p.Contact.IsZero():
		case measured:
			s.LagAge = f.Silence
		default:
			s.LagAge = max(0, leader.Status.Clock.Sub(p.Contact))
		}
	}
	return s
}

// NeededBy returns the nodes without which a group has no quorum of working replicas. A replica that
// does not work is needed too, if the others are no quorum: it may be the first to come back. Without
// any report, all nodes with a replica are needed.
func NeededBy(gs *service.GroupStatus) (nodes []engine.NodeID) {
	h := &gs.Health
	if h.Voters == 0 {
		return gs.Placed
	}
	for i := range gs.Replicas {
		r := &gs.Replicas[i]
		isInQuorum := isVoter(r) && answers(r) && h.Survives == 0 && (r.Condition.Works() || storingWithout(gs, r.Node) < quorum(h.Voters))
		if isInQuorum || hasLastCopy(gs, r) {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

func storingWithout(gs *service.GroupStatus, node engine.NodeID) (voters int) {
	for i := range gs.Replicas {
		if r := &gs.Replicas[i]; r.Node != node && isVoter(r) && Stores(r.Condition) {
			voters++
		}
	}
	return voters
}

// patience is how long a node that has started waits for its groups to serve.
const patience = 30 * time.Second

// HoldsRestart returns why a rolling restart must wait for a node's replica, or "". The node has run
// for the given time. In the end it does not wait for a group that has stopped: that may never return.
func HoldsRestart(gs *service.GroupStatus, node engine.NodeID, uptime time.Duration) string {
	own := Of(gs, node)
	stopped := gs.Leader == "" || HasLeader(gs) && !Of(gs, gs.Leader).Condition.Works()
	switch {
	case gs.Health.Voters > 0 && !isVoter(own), stopped && uptime > patience:
		return ""
	case !own.Condition.Works():
		return "the replica " + describe(own)
	case !HasLeader(gs):
		return "no leader is known"
	}
	return ""
}

// Predecessors returns the nodes with a replica of a group whose name the given node has taken over.
func Predecessors(s *catalogue.State, g *catalogue.Group, node engine.NodeID) []engine.NodeID {
	name := s.NameOf(node)
	return slices.DeleteFunc(slices.Clone(g.Placed), func(id engine.NodeID) bool { return s.Successor(id) != name })
}

// LacksVote is like HoldsRestart, for a node that has lost a voter's data. The node runs, but the group
// is short of that vote until the replica has been replaced. That needs an operator in any case, so
// there is no end to the patience: a moment without a leader would let the restart go on.
func LacksVote(s *catalogue.State, g *catalogue.Group, gs *service.GroupStatus, node engine.NodeID) string {
	name, m := s.NameOf(node), g.Move
	votes := func(id engine.NodeID) bool { return gs.Health.Voters == 0 || isVoter(Of(gs, id)) }
	lost := slices.ContainsFunc(Predecessors(s, g, node), votes)
	switch {
	case m != nil && m.To == node && (lost || m.InPlace()):
		return "the replica is being replaced"
	case lost && (!gs.Health.Serves || isVoter(Of(gs, node)) || g.HasFixedMembers(s)):
		return "a voter was lost with this node's earlier data directory; see '" + groupCommand("status", g.Name) + "'"
	case lost:
		return "this node has a new data directory, and no vote; run '" + groupCommand("replace", g.Name, name, name) +
			"', or 'diarchy node refill " + name + "' for all groups"
	}
	return ""
}
