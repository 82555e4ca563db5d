package framework

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

// GroupStatus implements Service. It asks all replicas at once. The field Problems of the
// result says what is wrong.
func (n *Node) GroupStatus(ctx context.Context, group string) (service.GroupStatus, error) {
	t, err := n.resolve(ctx, group)
	if err != nil {
		return service.GroupStatus{}, err
	}
	return n.statusOf(ctx, t.info), nil
}

func (n *Node) statusOf(ctx context.Context, info *service.GroupInfo) service.GroupStatus {
	asked := slices.Clone(info.Placed)
	for _, m := range n.localMembership(info.ID).Members {
		asked = append(asked, m.ID)
	}
	reports := n.askAll(ctx, info.ID, service.SortedIDs(asked))
	gs := service.GroupStatus{GroupInfo: *info, Problems: []string{}}
	from := bestReport(reports)
	gs.Term, gs.Leader, gs.Membership = from.Status.Term, from.Status.Leader, from.Membership
	// The leader may have a member that neither the catalogue nor this node's replica
	// knows.
	for _, m := range gs.Membership.Members {
		if !slices.Contains(asked, m.ID) {
			for id, rep := range n.askAll(ctx, info.ID, []engine.NodeID{m.ID}) {
				reports[id] = rep
			}
			asked = append(asked, m.ID)
		}
	}
	for _, id := range service.SortedIDs(asked) {
		gs.Replicas = append(gs.Replicas, n.replicaStatus(id, reports, from))
	}
	gs.Problems = append(n.problems(&gs), n.findings(from.Status.Digests, reports)...)
	return gs
}

// bestReport returns the leader's report. If the leader sent no report, it returns the best
// report about the leader (see isBetterReport).
func bestReport(reports map[engine.NodeID]replicaReport) (from replicaReport) {
	for _, rep := range reports {
		if isBetterReport(rep, from) {
			from = rep
		}
	}
	return from
}

// isBetterReport reports whether a is better than the other report. The leader's own report
// is best, then any report that names a leader. Among equals, the newer term is better, then
// the newer membership.
func isBetterReport(a, than replicaReport) bool {
	rank := func(r replicaReport) int {
		switch {
		case r.Status.Role == engine.RoleLeader.String():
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

func (n *Node) localMembership(id engine.UUID) engine.Membership {
	if r := n.replica(id); r != nil {
		if g := r.live.Load(); g != nil {
			return g.EngineStatus().Membership
		}
	}
	return engine.Membership{}
}

// replicaStatus is the status that one replica reported, with additions from the
// leader's report.
func (n *Node) replicaStatus(id engine.NodeID, reports map[engine.NodeID]replicaReport, leader replicaReport) service.ReplicaStatus {
	rep, ok := reports[id]
	s := rep.Status
	if !ok {
		s = service.ReplicaStatus{Lag: -1, SnapshotProgress: -1}
	}
	s.Node = id
	if s.Name == "" {
		s.Name = n.views.get().nodeName(id)
	}
	if m, member := leader.Membership.Find(id); member {
		s.Suffrage = m.Suffrage.String()
	} else if len(leader.Membership.Members) > 0 {
		s.Suffrage = "none"
	}
	if leader.Status.Role != engine.RoleLeader.String() || id == leader.Status.Node {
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
			if !ok || s.Err != "" {
				continue
			}
			has = min(s.Last, leader.Status.Last)
		}
		s.Lag = leader.Status.Between(has, leader.Status.Last)
		if !p.Contact.IsZero() {
			s.LagAge = max(0, time.Since(p.Contact))
		}
	}
	return s
}

// findings describes the differences between the machines' results. A missing comparison
// is reported only for a replica that can be reached, because Node.problems already
// lists the replicas that cannot be reached.
func (n *Node) findings(d *service.DigestReport, reports map[engine.NodeID]replicaReport) (p []string) {
	if d == nil {
		return nil
	}
	var disputed []string
	for i := range d.Standings {
		s := &d.Standings[i]
		name := n.views.get().nodeName(s.Node)
		_, reached := reports[s.Node]
		switch {
		case s.Differs != 0:
			p = append(p, fmt.Sprintf("replica %s is quarantined: %s", name, s))
		case s.Disputed != 0:
			disputed = append(disputed, name+s.AgreedUntil())
		case s.Silent != 0 && reached:
			p = append(p, fmt.Sprintf("the results of replica %s have not been compared with the others' since command %d", name, s.Silent))
		}
	}
	if len(disputed) > 0 {
		p = append(p, fmt.Sprintf("the machines of %s compute different results, and no majority agrees on one: none is quarantined; see 'diarchy group rebuild'%s",
			strings.Join(disputed, ", "), service.DriftHint))
	}
	return p
}

const lagWarnMin = 10_000

// problems describes what is wrong with a group.
func (n *Node) problems(gs *service.GroupStatus) []string {
	p := []string{}
	add := func(format string, args ...any) { p = append(p, fmt.Sprintf(format, args...)) }
	voters, live, retried := gs.Membership.Voters(), 0, 0
	for i := range gs.Replicas {
		r := &gs.Replicas[i]
		switch {
		case !r.Reachable || r.Suffrage != engine.Voter.String():
		case r.Err == "":
			live++
		case r.Retry != nil:
			retried++
		}
		n.replicaProblems(gs, r, add)
	}
	haltedProblem(gs, add)
	if gs.Leader == "" {
		add("the group has no leader: it takes no commands now")
	}
	switch need := voters/2 + 1; {
	case voters == 0:
	case live < need && live+retried >= need:
		add("the quorum is lost for now: %d of %d voters are live, %d are needed; it returns with the stopped replicas", live, voters, need)
	case live < need:
		add("the quorum is lost: %d of %d voters are live, %d are needed; if the others are gone for ever see 'diarchy group recover'", live, voters, need)
	case live == need && voters > 2 && live < voters:
		add("the quorum is at risk: %d of %d voters are live; one more lost and the group stops", live, voters)
	}
	if voters > 0 && voters%2 == 0 {
		add("%d voters: an even number tolerates no more failures than one fewer", voters)
	}
	return p
}

func (n *Node) replicaProblems(gs *service.GroupStatus, r *service.ReplicaStatus, add func(string, ...any)) {
	member := r.Suffrage != "none" && r.Suffrage != ""
	switch {
	case !r.Reachable && member:
		if successor := n.successor(r.Node); successor != "" {
			add("replica %s is gone: its node's name now belongs to a node with a new data directory, which cannot vote in its place; run 'diarchy group replace %s %s %s'",
				r.Name, gs.Name, successor, successor)
			return
		}
		add("replica %s cannot be reached", r.Name)
		return
	case !r.Reachable:
		add("node %s cannot be reached, and has a replica according to the catalogue", r.Name)
		return
	case !member && len(gs.Membership.Members) > 0:
		add("node %s has a replica that is not a member: a membership change was interrupted; repeat it, or 'diarchy group remove %s %s'", r.Name, gs.Name, r.Name)
	}
	if r.Err != "" {
		add("replica %s has stopped: %s%s", r.Name, r.Err, remedy(gs, r))
	}
	if r.Warning != "" {
		add("replica %s: %s", r.Name, r.Warning)
	}
	switch r.Machine.State {
	case "down", "slow", "halted":
		add("the machine of replica %s is %s: %s", r.Name, r.Machine.State, r.Machine.Err)
	}
	if r.Lag > lagWarnMin {
		add("replica %s is %d entries behind", r.Name, r.Lag)
	}
}

// retriesWarnMin is how many failed tries suggest that the operator has to act.
const retriesWarnMin = 5

// remedy says what the node does by itself about a stopped replica, and what the
// operator can do if that does not help.
func remedy(gs *service.GroupStatus, r *service.ReplicaStatus) (text string) {
	if r.Retry != nil {
		text = "; its node opens it again by itself"
		if r.Retry.In > 0 {
			text += " in " + r.Retry.In.Round(100*time.Millisecond).String()
		}
		if r.Retry.Tries < retriesWarnMin {
			return text
		}
		text += fmt.Sprintf(" (%d tries so far)", r.Retry.Tries)
	}
	if len(gs.Placed) < 2 {
		return text // no other replica has the data, so a replacement would be empty
	}
	return text + fmt.Sprintf("; 'diarchy group replace %s %s %s' replaces it with a new copy from the others", gs.Name, r.Name, r.Name)
}

// haltedProblem says what to do about a command that crashes the machines of a group.
func haltedProblem(gs *service.GroupStatus, add func(string, ...any)) {
	var at *service.HaltedCommand
	for i := range gs.Replicas {
		if m := &gs.Replicas[i].Machine; m.Halted != nil && m.State == replica.Halted.String() { // in any other state, the machine has not reached the command yet, or the group has decided about it
			at = m.Halted
		}
	}
	switch {
	case at == nil:
	case slices.ContainsFunc(gs.Replicas, at.PassedBy):
		add("%s kills the machine on some replicas but not on others: look for a difference between their nodes (memory, versions), not at the command", at.What())
	case at.Tick:
		add("the group executes nothing: its machine dies on %s, a time update; 'diarchy group resolve %s --at %d --upgrade NAME@VERSION' switches to another version", at.What(), gs.Name, at.Number)
	default:
		add("the group executes nothing: its machine dies on %s; check the command, then run 'diarchy group resolve %s --at %d --skip' to continue without it, or replace --skip by '--upgrade NAME@VERSION' to execute it with another version of the machine", at.What(), gs.Name, at.Number)
	}
}

// successor returns the name of the node that has replaced the given one, and "" if none
// has. The new node has taken over the old node's name.
func (n *Node) successor(id engine.NodeID) string {
	v := n.views.get()
	old := v.nodes[id]
	if old == nil || old.Former == "" {
		return ""
	}
	return old.Former
}

// Groups implements Service.
func (n *Node) Groups(ctx context.Context) ([]service.GroupInfo, error) {
	n.refreshView(ctx)
	v := n.views.get()
	out := []service.GroupInfo{}
	for _, g := range v.state.Groups {
		out = append(out, g.GroupInfo)
	}
	// Groups hosted on this node are listed even if this node has never had a
	// catalogue.
	for id, r := range n.table.Load().byID {
		if v.byID[id] == nil && v.state.Tombstone(id) == nil {
			out = append(out, r.info())
		}
	}
	slices.SortFunc(out, func(a, b service.GroupInfo) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

// Nodes implements Service. It lists the nodes of the catalogue, with their state from
// gossip, then the nodes that only gossip knows.
func (n *Node) Nodes(context.Context) ([]service.NodeInfo, error) {
	v := n.views.get()
	byID := map[engine.NodeID]service.NodeInfo{}
	for _, m := range n.members() {
		byID[m.ID] = m
	}
	for id, c := range v.nodes {
		m, gossiped := byID[id]
		if !gossiped {
			m = n.polled.node(id)
			m.Status = "unknown"
			if n.cfg.Members != nil {
				m.Status = "failed"
			}
		}
		m.ID, m.Name, m.Cluster = id, c.Name, v.state.Cluster
		if m.Version == "" {
			m.Version = c.Version
		}
		byID[id] = m
	}
	byID[n.cfg.ID] = n.Self()
	out := make([]service.NodeInfo, 0, len(byID))
	for id, m := range byID {
		if id != n.cfg.ID {
			m.Self, m.Groups, m.Unseen = false, v.groupsOn(id), n.polled.unseen(id)
		} else {
			m.Unseen = n.unseen()
		}
		out = append(out, m)
	}
	slices.SortFunc(out, func(a, b service.NodeInfo) int {
		if c := strings.Compare(a.Name, b.Name); c != 0 {
			return c
		}
		return strings.Compare(string(a.ID), string(b.ID))
	})
	return out, nil
}

// Secrets asks the registered nodes for their keys and certificates. Nodes that do not answer
// are missing from the result.
func (n *Node) Secrets(ctx context.Context) map[engine.NodeID]*service.NodeSecrets {
	out := map[engine.NodeID]*service.NodeSecrets{}
	for id, a := range n.askNodes(ctx, n.views.get().state, noGroups) {
		if a.reached && a.info.Secrets != nil {
			out[id] = a.info.Secrets
		}
	}
	return out
}

// unseen lists the cluster's nodes that this node's gossip does not count as alive; nil
// without gossip.
func (n *Node) unseen() []engine.NodeID {
	if n.cfg.Members == nil {
		return nil
	}
	alive := map[engine.NodeID]bool{n.cfg.ID: true}
	for _, m := range n.members() {
		alive[m.ID] = alive[m.ID] || m.Status == "alive"
	}
	out := []engine.NodeID{}
	for id, c := range n.views.get().nodes {
		if !alive[id] && c.Former == "" {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}

func (v *catalogueView) groupsOn(id engine.NodeID) []string {
	out := []string{}
	for _, g := range v.state.GroupsOn(id) {
		out = append(out, g.Name)
	}
	return out
}
