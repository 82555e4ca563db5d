package framework

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

// This file judges the health of replicas and groups. Its functions ask no node and change nothing:
// they get the replicas' reports, and the catalogue for the names of nodes. node_survey.go collects
// the reports.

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

// replicaStatus is the status that one replica reported, with additions from the
// leader's report.
func (v *catalogueView) replicaStatus(id engine.NodeID, reports map[engine.NodeID]replicaReport, leader replicaReport) service.ReplicaStatus {
	rep, ok := reports[id]
	s := rep.Status
	if !ok {
		s = service.ReplicaStatus{Lag: -1, SnapshotProgress: -1}
	}
	s.Node = id
	if s.Name == "" {
		s.Name = v.nodeName(id)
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
// is reported only for a replica that can be reached, because the method "problems" already
// lists the replicas that cannot be reached.
func (v *catalogueView) findings(leader replicaReport, reports map[engine.NodeID]replicaReport) (p []string) {
	d := leader.Status.Digests
	if d == nil {
		return nil
	}
	var disputed []string
	for i := range d.Standings {
		s := &d.Standings[i]
		name := v.nodeName(s.Node)
		_, reached := reports[s.Node]
		switch _, member := leader.Membership.Find(s.Node); {
		case !member: // only the next comparison drops a former member, and an idle group makes none
		case s.Differs != 0:
			p = append(p, fmt.Sprintf("replica %s is quarantined: %s", name, s))
		case s.Disputed != 0:
			disputed = append(disputed, name+s.AgreedUntil())
		case s.Silent != 0 && reached && len(leader.Membership.Members) > 1:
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
func (v *catalogueView) problems(gs *service.GroupStatus) []string {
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
		v.replicaProblems(gs, r, add)
	}
	haltedProblem(gs, add)
	if gs.Leader == "" {
		add("the group has no leader: it takes no commands now")
		if gs.Durability == "memory" && slices.ContainsFunc(gs.Replicas, func(r service.ReplicaStatus) bool { return v.successor(r.Node) != "" }) {
			add("the group's log is in memory, and a replica that is gone cannot help to elect a leader: if none is elected, " +
				"save the state of a replica that still runs (group snapshot save --stale) and restore it into a new group")
		}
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

func (v *catalogueView) replicaProblems(gs *service.GroupStatus, r *service.ReplicaStatus, add func(string, ...any)) {
	member := r.Suffrage != "none" && r.Suffrage != ""
	switch {
	case !r.Reachable && member:
		switch successor := v.successor(r.Node); {
		case successor == "" && !slices.Contains(gs.Placed, r.Node):
			add("replica %s cannot be reached, and the catalogue gives that node no replica: if that lasts, run 'diarchy group remove %s %s'", r.Name, gs.Name, r.Name)
		case successor == "":
			add("replica %s cannot be reached", r.Name)
		case v.state.NodeNamed(successor) == nil:
			add("replica %s is gone, and the node that had taken over its name has left the cluster; run 'diarchy node drain %s'", r.Name, r.Name)
		default:
			add("replica %s is gone: its node's name now belongs to a node with a new data directory, which cannot vote in its place; run 'diarchy group replace %s %s %s'",
				r.Name, gs.Name, successor, successor)
		}
		return
	case !r.Reachable && len(gs.Membership.Members) > 0:
		add("node %s cannot be reached, and has a replica according to the catalogue that is not a member: a membership change was interrupted; repeat it, or 'diarchy group remove %s %s'", r.Name, gs.Name, r.Name)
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
		next := ""
		if len(gs.Placed) > 1 && strings.Contains(r.Machine.Err, replica.NotCovered) {
			next = fmt.Sprintf("; 'diarchy group rebuild %s %s' gives it the leader's state", gs.Name, r.Name)
		}
		add("the machine of replica %s is %s: %s%s", r.Name, r.Machine.State, r.Machine.Err, next)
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
func (v *catalogueView) successor(id engine.NodeID) string {
	old := v.nodes[id]
	if old == nil || old.Former == "" {
		return ""
	}
	return old.Former
}

// neededBy returns the nodes without which a group has no quorum of working replicas.
// Only the leader knows how far behind a replica is. Without the leader's report,
// neededBy returns every node whose replica works. Without any report, it returns all nodes that
// have a replica.
func (v *catalogueView) neededBy(g *catalogue.Group, reports map[engine.NodeID]replicaReport) []engine.NodeID {
	leader := bestReport(reports)
	voters := leader.Membership
	var live []engine.NodeID
	for _, m := range voters.Members {
		if _, ok := reports[m.ID]; !ok || m.Suffrage != engine.Voter {
			continue
		}
		if s := v.replicaStatus(m.ID, reports, leader); works(&s) {
			live = append(live, m.ID)
		}
	}
	switch {
	case len(voters.Members) == 0:
		return g.Placed
	case len(live) > voters.Voters()/2+1 && leader.Status.Role == engine.RoleLeader.String():
		return nil
	}
	return live
}

// works reports whether a replica's machine runs and is nearly up to date.
func works(r *service.ReplicaStatus) bool {
	return r.Err == "" && r.Lag <= lagWarnMin && (r.Machine.State == "running" || r.Machine.State == "slow")
}
