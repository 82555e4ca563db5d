package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/donor"
)

// This file puts the judgement of a group into words. testdata/problems.txt lists the names.

// NotCovered is part of the error of a machine whose state its replica cannot build again, because
// its snapshots are damaged. The engine has delivered those entries, so it asks nobody for them.
const NotCovered = "are gone and no snapshot covers them"

// LostCommands is part of the error of a replica that has stopped in order to keep such commands.
const LostCommands = "the group has lost acknowledged commands"

// examination collects the problems of one group.
type examination struct {
	state *catalogue.State
	group *catalogue.Group
	*service.GroupStatus
	away    []engine.NodeID
	found   []service.Problem
	excused []engine.NodeID // see excuseStragglers
}

func groupProblems(s *catalogue.State, g *catalogue.Group, gs *service.GroupStatus, reports Reports, leader *Report, away []engine.NodeID) []service.Problem {
	e := &examination{s, g, gs, away, []service.Problem{}, nil}
	if e.isForming(reports) {
		if e.Switch != nil {
			e.noteSwitching("", "its replicas are starting the new one")
		} else {
			e.add(service.Note, Forming, "", "the group is new: its replicas are starting and electing a leader")
		}
		return e.found
	}
	e.excuseStragglers(reports, leader)
	for i := range gs.Replicas {
		if r := &gs.Replicas[i]; !e.isMoving(r) && e.checkMember(r) && !slices.Contains(e.excused, r.Node) {
			e.checkReplica(r)
		}
	}
	e.checkDigests(leader)
	e.checkStates(leader)
	e.checkReplays()
	e.checkInterpreters()
	e.checkLibrary()
	e.checkHalted()
	e.checkSkips()
	e.checkSnapshots()
	e.checkTimers(leader)
	e.checkNotices()
	e.checkOverload()
	e.checkArchive(leader)
	e.checkLoaded(leader)
	e.checkQuorum()
	e.checkLastCopy()
	e.checkRoom(leader.NoRoom)
	e.checkReloads(reports)
	e.checkVoters()
	e.checkPlacement()
	e.checkSites()
	e.checkSwitch(leader.SwitchFor)
	e.checkQuota()
	e.checkKeys()
	e.checkConsumers()
	e.postponeRefused()
	return e.found
}

// add notes a problem. The result is valid until the next call.
func (e *examination) add(severity service.Severity, name, node, format string, args ...any) *service.Problem {
	e.found = append(e.found, service.Problem{
		Name: name, Severity: severity, Node: node, Groups: []string{e.Name}, Text: fmt.Sprintf(format, args...), Command: e.command("status"),
	})
	return &e.found[len(e.found)-1]
}

func worstFirst(a, b service.Problem) int {
	order := []service.Severity{service.Critical, service.Warning, service.Note}
	return cmp.Compare(slices.Index(order, a.Severity), slices.Index(order, b.Severity))
}

func nameOf(c service.Condition) string { return strings.ReplaceAll(string(c), " ", "-") }

// isMoving reports whether a move explains what is wrong with a replica.
func (e *examination) isMoving(r *service.ReplicaStatus) bool {
	m := e.group.Move
	return m != nil && !isVoter(r) && (r.Node == m.To || r.Node == m.From)
}

// checkMember compares the members with the catalogue. It reports whether the replica has answered.
func (e *examination) checkMember(r *service.ReplicaStatus) bool {
	const interrupted = ": a membership change was interrupted; repeat it, or '%s'"
	member, known, remove := r.Suffrage != "none" && r.Suffrage != "", len(e.Membership.Members) > 0, e.command("remove", r.Name)
	warn := func(name, format string) *service.Problem {
		return e.add(service.Warning, name, r.Name, format, r.Name)
	}
	switch successor := e.state.Successor(r.Node); {
	case !r.Reachable && successor != "" && e.hasFixedMembers():
		e.mentionRestore(warn("gone", "replica %s is gone: its node's name now belongs to a node with a new data directory"))
	case !r.Reachable && e.hasFixedMembers():
		warn(unreachable, "replica %s cannot be reached")
	case !member && known && r.Reachable:
		advise(warn("not-a-member", "node %s has a replica that is not a member"), interrupted, remove)
	case r.Reachable:
	case !member && known:
		advise(warn("not-a-member", "node %s cannot be reached, and has a replica according to the catalogue that is not a member"), interrupted, remove)
	case !member:
		warn(unreachable, "node %s cannot be reached, and has a replica according to the catalogue")
	case successor == "" && !slices.Contains(e.Placed, r.Node):
		advise(warn("not-placed", "replica %s cannot be reached, and the catalogue gives that node no replica"), ": if that lasts, run '%s'", remove)
	case e.System && e.state.Node(r.Node) == nil:
		mention(warn(unreachable, "replica %s cannot be reached, and its node has not been seen since the cluster formed"),
			": start it, or if it is permanently gone, run '%s'", remove)
	case successor == "":
		warn(unreachable, "replica %s cannot be reached")
	case e.state.NodeNamed(successor) == nil:
		e.adviseElsewhere(warn("gone", "replica %s is gone, and the node that had taken over its name has left the cluster"), r)
	case isVoter(Of(e.GroupStatus, e.state.NodeNamed(successor).ID)) && e.Health.Voters <= e.Health.Wanted:
		e.adviseElsewhere(warn("gone", "replica %s is gone, and the node that has taken over its name is another voter of the group"), r)
	default:
		p := warn("gone", "replica %s is gone: its node's name now belongs to a node with a new data directory, which cannot vote in its place")
		switch n, replace := e.state.NodeNamed(successor), e.command("replace", successor, successor); {
		case n.Draining:
			e.adviseElsewhere(p, r)
		case slices.Contains(e.away, n.ID):
			mention(p, "; start that node, and run '%s'", replace)
		default:
			advise(p, "; run '%s'", replace)
			mention(p, ", or '%s' for all groups", "diarchy node refill "+successor)
		}
	}
	return r.Reachable
}

// adviseElsewhere is for a replica that is gone, and that its node's successor cannot replace.
func (e *examination) adviseElsewhere(p *service.Problem, r *service.ReplicaStatus) {
	if spare := e.spare(r.Node); spare != "" {
		advise(p, "; run '%s'", e.command("replace", r.Name, e.state.NameOf(spare)))
	} else {
		mention(p, "; start another node and run '%s', or add --shrink to do without the replica", "diarchy node drain "+r.Name)
	}
}

// spare returns the best node for a new replica among those that are not away, or "".
func (e *examination) spare(insteadOf engine.NodeID) engine.NodeID {
	var present []engine.NodeID
	for i := range e.state.Nodes {
		if id := e.state.Nodes[i].ID; !slices.Contains(e.away, id) {
			present = append(present, id)
		}
	}
	return e.state.Spare(e.group, insteadOf, present)
}

func (e *examination) checkReplica(r *service.ReplicaStatus) {
	if hasLostFiles(r) {
		e.addFilesGone(r)
		return
	}
	if r.Era.Outside && r.Err == "" {
		e.addOutside(r)
		return
	}
	switch c := r.Condition; c {
	case service.Stopped:
		e.addRemedy(e.add(service.Warning, nameOf(c), r.Name, "replica %s has stopped: %s", r.Name, r.Err), r)
	case service.Starting, service.CutOff, service.Behind, service.DiskSlow:
		e.add(service.Warning, nameOf(c), r.Name, "replica %s %s", r.Name, describe(r))
	}
	if isJoining(r) {
		e.add(service.Warning, nameOf(service.Behind), r.Name, "%s", Describe(r))
	} else if r.Warning != "" {
		name := "warning"
		if c := r.Condition; c == service.DiskHangs || c == service.DiskFull || c == service.Impaired {
			name = nameOf(c)
		}
		if strings.HasSuffix(r.Warning, WarningLogAside) {
			name = "stands-aside"
		}
		e.add(service.Warning, name, r.Name, "replica %s: %s", r.Name, r.Warning)
	}
	switch m := &r.Machine; {
	case m.Aside:
		e.add(service.Warning, "stands-aside", r.Name, "replica %s stands aside (is suspended): it stores and votes, and resumes when its node has the memory for the group's state", r.Name)
	case m.State == "slow" && !m.Capturing:
		e.add(service.Warning, nameOf(service.MachineSlow), r.Name, "the state machine of replica %s is slow: %s", r.Name, m.Err)
	case m.State == "down", m.State == "halted", r.Condition == service.MachineDown && m.State != "quarantined" && m.State != service.MachineRewritten:
		p := e.add(service.Warning, nameOf(service.MachineDown), r.Name, "the state machine of replica %s is %s", r.Name, strings.TrimSuffix(m.State+": "+m.Err, ": "))
		switch {
		case e.lacks(r.Node) != "":
			e.adviseProgram(p, r, "state machine")
		case len(e.Placed) > 1 && (strings.Contains(m.Err, NotCovered) || donor.DiesOfDamage(m)):
			advise(p, "; '%s' gives it the leader's state", e.command("rebuild", r.Name))
		case donor.DiesOfDamage(m):
			advise(p, renewAdvice, e.command("rebuild", r.Name))
		}
	}
}

// addOutside is for a replica that has no part in its era. If it is no member, or a change is under way, other problems explain that.
func (e *examination) addOutside(r *service.ReplicaStatus) {
	if isVoter(r) && e.group.Move == nil && e.Switch == nil {
		p := e.add(service.Warning, nameOf(service.Impaired), r.Name, "replica %s takes no part: it has none of the data with which its node has voted", r.Name)
		advise(p, "; '%s' gives it a new copy from the others", e.command("replace", r.Name, r.Name))
	}
}

// isJoining reports whether a learner's only trouble is that its log has yet to reach the entry that has added it.
// The warning of a stuck replica begins differently.
func isJoining(r *service.ReplicaStatus) bool {
	return r.Condition == service.Impaired && r.Suffrage == engine.Learner.String() &&
		(strings.HasPrefix(r.Warning, engine.WarningNoMembers) || strings.HasPrefix(r.Warning, engine.WarningNotMember))
}

// describe continues a sentence about a judged replica with its condition.
func describe(r *service.ReplicaStatus) string {
	if isJoining(r) {
		return "is catching up: it is receiving the group's data"
	}
	if r.Era.Outside && answers(r) {
		return "waits for an era in which it is a member"
	}
	switch r.Condition {
	case service.Unreachable:
		return "cannot be reached"
	case service.Stopped:
		return "has stopped: " + r.Err
	case service.DiskHangs, service.DiskFull, service.Impaired:
		return "takes no part: " + r.Warning
	case service.CutOff:
		return "is cut off: its leader does not hear from it"
	case service.Behind:
		if r.CatchUp > CatchUpMax {
			return fmt.Sprintf("is behind: it takes %s or more to catch up", r.CatchUp.Round(time.Second))
		}
		return "is behind: it has not caught up with its leader yet"
	case service.MachineDown, service.MachineSlow:
		if r.Machine.Skipping {
			return "is skipping a command that has thrown"
		}
		return strings.TrimSuffix("has a state machine that is "+r.Machine.State+": "+r.Machine.Err, ": ")
	case service.DiskSlow:
		return "has a slow disk: a small write takes " + r.Disk.Sync.Round(time.Millisecond).String()
	}
	return "is " + string(r.Condition)
}

// Describe says in a sentence what a judged replica's condition is.
func Describe(r *service.ReplicaStatus) string { return "replica " + r.Name + " " + describe(r) }

// NoEngine is part of the error of a replica whose node was started with a program that lacks the group's engine.
const NoEngine = "its node's program has no engine"

// lacks returns what the group needs and a node's program is known not to have, or "".
func (e *examination) lacks(id engine.NodeID) string {
	return e.state.KnownToLack(id, e.group.GroupSpec)
}

// adviseProgram is for a replica whose node's program lacks a part of the group: its "engine" or its "state machine".
func (e *examination) adviseProgram(p *service.Problem, r *service.ReplicaStatus, part string) {
	p.Text += "; start the node with a binary that has the " + part
	if spare := e.spare(r.Node); spare != "" && len(e.Placed) > 1 && !e.hasFixedMembers() {
		advise(p, ", or run '%s'", e.command("replace", r.Name, e.state.NameOf(spare)))
	}
}

// retriesWarnMin is how many failed tries suggest that the operator has to act.
const retriesWarnMin = 5

// mayReopen reports whether a stopped replica can return without an operator.
func mayReopen(r *service.ReplicaStatus) bool { return r.Retry != nil && !r.Retry.InVain }

// addRemedy says what the node does by itself about a stopped replica, and what the
// operator can do if that does not help.
func (e *examination) addRemedy(p *service.Problem, r *service.ReplicaStatus) {
	if strings.Contains(r.Err, NoEngine) { // neither another try nor a new copy would help
		e.adviseProgram(p, r, "engine")
		return
	}
	if mayReopen(r) {
		p.Text += "; its node reopens it automatically"
		if r.Retry.In > 0 {
			p.Text += " in " + r.Retry.In.Round(100*time.Millisecond).String()
		}
		if r.Retry.Tries < retriesWarnMin {
			return
		}
		p.Text += fmt.Sprintf(" (%d tries so far)", r.Retry.Tries)
	}
	switch replace := e.command("replace", r.Name, r.Name); {
	case len(e.Placed) <= 1: // no other replica has the data, and a replacement would be empty
	case e.hasFixedMembers():
		e.mentionRestore(p)
	case strings.Contains(r.Err, LostCommands):
		mention(p, "; '%s' gives them up for a new copy from the others", replace)
	case strings.Contains(r.Err, service.OldCopy):
		mention(p, "; if no other directory has the node's later state, '%s' gives the replica the others' data", replace)
	default:
		advise(p, "; '%s' replaces it with a new copy from the others", replace)
	}
}

// checkRoom takes a text of DescribeShortage, which is all that a leader reports. The problem covers
// that of the node.
func (e *examination) checkRoom(shortage string) {
	if shortage == "" {
		return
	}
	p := e.add(service.Critical, "no-room", "", "the group takes only commands that free room, because %s", shortage)
	head, _, _ := strings.Cut(strings.TrimPrefix(shortage, "node "), ":")
	if node, resource, ok := strings.Cut(head, " is short of "); ok {
		p.Node, p.Command = node, roomCommand(e.state, node)
		p.Covers = []service.Symptom{{Name: "short-of-" + resource, Severity: service.Warning, Node: node}}
	}
}

// roomCommand helps a node that is short. Only the key-value machine has a command that deletes data.
func roomCommand(s *catalogue.State, node string) string {
	isNode := func(id engine.NodeID) bool { return s.NameOf(id) == node }
	isKV := func(g catalogue.Group) bool {
		return g.Machine == "builtin:kv" && slices.ContainsFunc(g.Placed, isNode)
	}
	if slices.ContainsFunc(s.Groups, isKV) {
		return "diarchy kv delete --help"
	}
	return "diarchy group list"
}

func (e *examination) checkVoters() {
	h, name := &e.Health, e.state.NameOf
	if m := e.group.Move; m != nil {
		e.add(service.Warning, "moving", "", "%s", DescribeMove(e.state, m, e.GroupStatus))
	} else if h.Voters > 0 && h.Voters%2 == 0 {
		e.add(service.Note, "even-voters", "", "%d voters: an even number tolerates no more failures than one fewer", h.Voters)
	}
	if h.Voters >= h.Wanted || !HasLeader(e.GroupStatus) {
		return
	}
	p := e.add(service.Warning, "too-few-voters", "", "the group has too few voters: %d, and should have %d", h.Voters, h.Wanted)
	learner := slices.IndexFunc(e.Membership.Members, func(m engine.Member) bool {
		return m.Suffrage == engine.Learner && e.state.SiteOf(m.ID) == catalogue.Active
	})
	switch {
	case e.group.Move != nil:
	case e.hasFixedMembers():
		p.Severity = service.Note // like a group that was created so small
		e.mentionSwitch(p)
	case learner >= 0 && !Stores(Of(e.GroupStatus, e.Membership.Members[learner].ID).Condition):
		mention(p, "; '%s' gives it one more, once that learner keeps up", e.command("promote", name(e.Membership.Members[learner].ID)))
	case learner >= 0:
		advise(p, "; '%s' gives it one more", e.command("promote", name(e.Membership.Members[learner].ID)))
	default:
		if spare := e.spare(""); spare != "" && e.group.ChangesByEras(e.state) {
			advise(p, "; run '%s'", e.command("promote", name(spare)))
		} else if spare != "" {
			advise(p, "; run '%s', and then promote the learner", e.command("add-learner", name(spare)))
		} else if spare := e.state.Spare(e.group, "", e.away); spare != "" {
			mention(p, "; a node that could take a replica cannot be reached: start it, or run '%s' if it is permanently gone", "diarchy node drain "+name(spare))
		}
	}
}

// DescribeMove says what a move does, and what it waits for.
func DescribeMove(s *catalogue.State, m *catalogue.Move, gs *service.GroupStatus) (text string) {
	switch from, to := s.NameOf(m.From), s.NameOf(m.To); {
	case m.InPlace():
		text = "the replica on " + to + " is being replaced by a new one"
	case m.Second != "":
		text = "the learners on " + to + " and " + s.NameOf(m.Second) + " are being promoted"
	case m.Promotes() && !m.Added:
		text = "the learner on " + to + " is being promoted"
	case m.Demotes():
		text = "a vote is moving from " + from + " to " + to
	case m.From == "":
		text = "a replica is being added on " + to
	case m.To == "":
		text = "the replica on " + from + " is being removed"
	default:
		text = "a replica is moving from " + from + " to " + to
	}
	if m.Auto {
		text += " (an automatic move)"
	}
	switch fresh := Of(gs, m.To); {
	case m.Back:
		text += "; that was cancelled, and is being undone"
	case m.To != "" && !fresh.Condition.Works():
		text += "; the new one " + describe(fresh)
	case m.Planned && fresh.Suffrage == engine.Learner.String() && donor.AwaitsComparison(fresh, Of(gs, gs.Leader)):
		text += "; the new one waits for the next consistency check, which 'diarchy group check " + gs.Name + "' starts now"
	}
	return text
}

// checkDigests describes the differences between the machines' results. A missing comparison is
// reported only for a replica that works, because the others have a problem already.
func (e *examination) checkDigests(leader *Report) {
	d := leader.Status.Digests
	if d == nil {
		return
	}
	var disputed []string
	results := map[uint64]bool{}
	for i := range d.Standings {
		s := &d.Standings[i]
		name := e.state.NameOf(s.Node)
		switch _, member := e.Membership.Find(s.Node); {
		case !member: // only the next comparison drops a former member, and an idle group makes none
		case s.Cause != "": // see checkStates
		case s.Differs != 0:
			e.add(service.Critical, "quarantined", name, "replica %s is quarantined: %s", name, s).Command = e.command("rebuild", name)
		case s.Disputed != 0:
			disputed = append(disputed, name+s.AgreedUntil())
			results[s.Digest] = true
		case s.Silent != 0 && len(e.Membership.Members) > 1 && Of(e.GroupStatus, s.Node).Condition.Works() && !willBeCompared(Of(e.GroupStatus, s.Node).Digests, d):
			e.add(service.Warning, "not-compared", name, "the results of replica %s have not been compared with the others' since command %d", name, s.Silent)
		}
	}
	if len(results) > 1 { // otherwise the replicas that differed are quarantined, or have left
		e.add(service.Critical, "disputed", "", "the state machines of %s compute different results, and no majority agrees on one: %s; see 'diarchy group rebuild'%s",
			strings.Join(disputed, ", "), e.impactOfDispute(d), service.DriftHint).Command = "diarchy group rebuild --help"
	}
}

func (e *examination) impactOfDispute(d *service.DigestReport) string {
	if isStoppedByDispute(e.GroupStatus, d) {
		return "the group takes no commands"
	}
	return "none is quarantined"
}

func isStoppedByDispute(gs *service.GroupStatus, d *service.DigestReport) bool {
	return !gs.System && d.VotersDisagree(gs.Membership)
}

// willBeCompared reports whether a replica that has missed a comparison, as in a restart, takes part in
// one of the next without any further command. A late digest that differs from an only voter's does not.
func willBeCompared(own, leader *service.DigestReport) bool {
	switch {
	case own == nil:
		return false
	case own.Blind: // the leader makes all replicas begin anew
		return true
	case own.Epoch != leader.Epoch || own.Marked < leader.Marked: // one of the two has yet to apply an entry
		return true
	}
	return slices.ContainsFunc(own.Points, func(p service.DigestPoint) bool {
		return p.Number > leader.Judged || p.Number == leader.Judged && leader.Right != 0 && p.Digest == leader.Right
	})
}
