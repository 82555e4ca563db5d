package plan

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/operation"
)

// Group is what is known of a group at one moment.
//
// The methods that choose a move return ErrNoQuorum or ErrChangeInProgress if one may begin later.
// Their other errors are refusals. They return the move under way if it is the one asked for, and
// nil if there is nothing to do.
type Group struct {
	State *catalogue.State
	*catalogue.Group
	Status *service.GroupStatus
}

func (g Group) isMember(id engine.NodeID) bool {
	_, member := g.Status.Membership.Find(id)
	return member
}

func (g Group) isVoter(id engine.NodeID) bool {
	m, member := g.Status.Membership.Find(id)
	return member && m.Suffrage == engine.Voter
}

func (g Group) has(id engine.NodeID) bool { return g.isMember(id) || slices.Contains(g.Placed, id) }

// owesVote reports whether the replica that takes a node's place has to be a voter. A replica that is
// no member is what an interrupted change has left.
func (g Group) owesVote(id engine.NodeID) bool {
	return g.isVoter(id) || !g.isMember(id) && g.Status.Health.Voters < g.Status.Health.Wanted
}

// CheckSteady returns an error unless the group's leader has reported members that are committed.
func (g Group) CheckSteady() error {
	switch m := g.Status.Membership; {
	case !health.HasLeader(g.Status) || len(m.Members) == 0:
		return engine.ErrNoQuorum.Because("group %q has no leader", g.Name)
	case !m.Committed:
		return engine.ErrChangeInProgress.Because("the last change of the members of group %q is not committed yet", g.Name)
	}
	return nil
}

// checkFree returns an error unless a move can begin.
func (g Group) checkFree() error {
	switch busy, err := operation.Blocker(operation.Move, g.Group, g.Status), g.CheckSteady(); {
	case g.HasFixedMembers(g.State):
		return g.CheckMembersCanChange(g.State)
	case busy == operation.EngineSwitch && !g.Switch.ChangesMembers():
		return engine.ErrChangeInProgress.Because("group %q has to finish its switch to %s first: %s", g.Name, g.Switch.Settings, g.Status.SwitchProgress())
	case err != nil || busy == operation.None:
		return err
	default:
		return engine.ErrChangeInProgress.Because("group %q has to finish another change first: %s", g.Name, g.describe(busy))
	}
}

// describe is for an operation that is in progress.
func (g Group) describe(busy operation.Kind) string {
	switch {
	case g.Move != nil && (busy == operation.Move || busy == operation.EngineSwitch):
		return health.DescribeMove(g.State, g.Move, g.Status)
	case busy == operation.EngineSwitch:
		return "it is switching its engine"
	}
	return "its " + string(busy) + " is under way"
}

func (g Group) isUnderWay(from, to engine.NodeID) bool {
	return g.Move != nil && !g.Move.Back && g.Move.From == from && g.Move.To == to
}

// AddLearner chooses the move that gives a node a replica without a vote.
func (g Group) AddLearner(to engine.NodeID) (*catalogue.Move, error) {
	switch err := g.checkFree(); {
	case g.isUnderWay("", to):
		return g.Move, nil
	case err != nil:
		return nil, err
	case g.isVoter(to):
		return nil, engine.ErrConflict.Because("node %s is a voter of this group already", g.State.NameOf(to))
	case g.isMember(to) && slices.Contains(g.Placed, to):
		return nil, nil
	}
	return &catalogue.Move{To: to}, nil
}

// Replace chooses the move that puts a replica on one node in the place of that on another, or on
// the same.
func (g Group) Replace(from, to engine.NodeID) (*catalogue.Move, error) {
	name, h := g.State.NameOf, &g.Status.Health
	switch err := g.checkFree(); {
	case g.isUnderWay(from, to):
		return g.Move, nil
	case err != nil:
		return nil, err
	case from == to && health.Of(g.Status, from).Era.Outside && g.isMember(from):
		return &catalogue.Move{From: from, To: to, Vote: true}, nil
	case from == to && g.isMember(from) && lacksOnlyItsMachine(health.Of(g.Status, from)):
		return nil, engine.ErrConflict.Because("the replica on %s has not stopped, so it would stay as it is: only its machine does not run. "+
			"'diarchy group rebuild %s %[1]s' gives that the leader's state", name(from), g.Name)
	case from == to && g.State.IsStandbyLearner(g.Group, from): // the cluster then adds a new one
		return &catalogue.Move{From: from}, nil
	case from == to && g.isVoter(from) && runs(health.Of(g.Status, from)):
		return nil, g.StaysInPlace(from)
	case from == to:
		return &catalogue.Move{From: from, To: to, Vote: true}, nil
	case !g.has(from) && g.isMember(to):
		return nil, nil
	case !g.has(from):
		return nil, engine.ErrNoSuchNode.Because("group %q: neither %s nor %s is a member", g.Name, name(from), name(to))
	case g.isVoter(from) && g.isVoter(to) && h.Voters <= h.Wanted:
		return nil, engine.ErrConflict.Because("node %s is a voter of group %q already, so the group would have one voter fewer: choose another node, or use 'diarchy group remove'", name(to), g.Name)
	case !g.owesVote(from) && g.ChangesByEras(g.State): // an interrupted change has left it, and no learner can take its place
		return &catalogue.Move{From: from}, nil
	case g.owesVote(from) && g.State.CheckVotes(to) != nil:
		return nil, g.State.CheckVotes(to)
	}
	ties := g.owesVote(from) && g.State.Successor(from) == "" // to replace a lost disk is a repair, and no choice of nodes
	return &catalogue.Move{From: from, To: to, Vote: g.owesVote(from), Ties: ties}, nil
}

// RemovalTies reports whether an operator ties a group by removing a replica: a voter, or one that the cluster would
// otherwise put back.
func RemovalTies(g *catalogue.Group, id engine.NodeID) bool {
	planned := g.Move != nil && g.Move.Planned && g.Move.To == id
	return planned || slices.Contains(g.Placed, id) && (g.System || !slices.Contains(g.Learners, id))
}

// StaysInPlace is the refusal to replace a voter that runs by a replica on the same node.
func (g Group) StaysInPlace(id engine.NodeID) error {
	return engine.ErrConflict.Because("the replica on %s runs and votes, so it keeps its data; nothing was changed. "+
		"If an earlier command has put it there, nothing is left to do. "+
		"'diarchy group rebuild %s %[1]s' gives its machine the leader's state", g.State.NameOf(id), g.Name)
}

func lacksOnlyItsMachine(r *service.ReplicaStatus) bool {
	return r.Err == "" && (r.Machine.State == "down" || r.Machine.State == "halted")
}

// successor returns the node that should get the place of a replica that leaves its node, or "". It reports too
// whether the group can do without one.
//
// The learners of the system group are the cluster's own while automatic moves are on. They must not stand in the
// way: one can take a voter's place, and one that has no other node in its zone just goes.
func (g Group) successor(from engine.NodeID, candidates []engine.NodeID) (to engine.NodeID, dispensable bool) {
	if g.State.IsStandbyLearner(g.Group, from) { // it has as many as its nodes allow
		return g.State.Spare(g.Group, from, candidates), true
	}
	if !g.System || !g.State.AutoMoves {
		return g.State.Spare(g.Group, from, candidates), false
	}
	zone := func(id engine.NodeID) string { return health.ZoneOf(g.State, id) }
	if !g.owesVote(from) {
		sameZone := slices.DeleteFunc(slices.Clone(candidates), func(id engine.NodeID) bool { return zone(id) != zone(from) })
		return g.State.Spare(g.Group, from, sameZone), true
	}
	to = g.State.Spare(g.Group, from, candidates)
	voters := health.SpreadOf(g.State, slices.DeleteFunc(g.Voters(), func(id engine.NodeID) bool { return id == from }))
	for _, id := range g.State.On(catalogue.Active, g.Learners) {
		ready := g.isMember(id) && !g.isVoter(id) && !g.isLeaving(id) && health.Of(g.Status, id).Condition.Works()
		if ready && (to == "" || voters[zone(id)] <= voters[zone(to)]) {
			to = id
		}
	}
	return to, false
}

// Evacuate chooses the move that takes a replica off its node, to the best of the candidates. If none
// can take it, it is removed if "shrink" is true, or if the system group keeps enough voters.
func (g Group) Evacuate(from engine.NodeID, candidates []engine.NodeID, shrink bool) (*catalogue.Move, error) {
	if m := g.Move; m != nil && !m.InPlace() && g.isUnderWay(from, m.To) {
		return m, nil
	}
	if err := g.CheckMembersCanChange(g.State); err != nil { // before the advice to start another node
		return nil, err
	}
	to, dispensable := g.successor(from, candidates)
	if to == "" && len(g.Placed) == 1 {
		return nil, engine.ErrConflict.Because("node %s has the only replica of group %q, and no other node can take it%s: "+
			"start another node first, or destroy the group", g.State.NameOf(from), g.Name, g.State.DescribeLacks(g.Group))
	}
	if err := g.checkFree(); err != nil {
		return nil, err
	}
	left := g.Status.Health.Voters
	if g.isVoter(from) {
		left--
	}
	switch {
	case !g.has(from):
		return nil, nil
	case !g.isMember(from) && !g.owesVote(from):
		to = ""
	case to == "" && !shrink && !dispensable && (!g.System || left < catalogue.SystemVoters):
		return nil, engine.ErrConflict.Because("no other node can take the replica of group %q%s: start another node first, "+
			"or use --shrink to leave the group with %d replicas", g.Name, g.State.DescribeLacks(g.Group), len(g.Placed)-1)
	}
	return &catalogue.Move{From: from, To: to, Vote: to != "" && g.owesVote(from)}, nil
}

// CanWait reports whether an error of this package may go away by itself.
func CanWait(err error) bool {
	return err != nil && slices.Contains([]engine.Code{engine.CodeNoQuorum, engine.CodeChangeInProgress}, engine.AsError(err).Code)
}

// NextToDrain chooses the group whose replica leaves a node next. It refuses if any of them has nowhere
// to go. A group without a leader does not hold up the others. One with another move does, or drains
// at the same time would share the free nodes, and none would end. The system group comes last.
func NextToDrain(groups []Group, evacuate func(Group) (*catalogue.Move, error)) (next Group, err error) {
	best := -1
	for _, g := range groups {
		_, why := evacuate(g)
		rank := 2
		switch {
		case why != nil && !CanWait(why):
			return g, why
		case !health.HasLeader(g.Status):
			rank = 0
		case g.System:
			rank = 1
		}
		if rank > best {
			next, err, best = g, why, rank
		}
	}
	return next, err
}

// Repair chooses what the cluster does for a group without being asked: the move under way, or one
// that replaces a replica on a lost node. It returns nil if nothing can be done now.
func (g Group) Repair(lost, candidates []engine.NodeID) *catalogue.Move {
	if g.Move != nil && health.HasLeader(g.Status) {
		return g.Move
	}
	for _, id := range lost {
		m, _ := g.Evacuate(id, candidates, false)
		// A standby that was only cut off keeps its learners.
		if m != nil && g.Move == nil && (m.To != "" || !g.State.IsStandbyLearner(g.Group, id)) {
			return m
		}
	}
	return nil
}

// LessBusyLeader returns a fit voter on a node that leads at least two groups fewer than the leader's,
// or "". If a difference of one were enough, leaderships would move to and fro.
func (g Group) LessBusyLeader(leaderLeads int, leads func(engine.NodeID) int) engine.NodeID {
	if operation.Blocker(operation.LeaderBalance, g.Group, g.Status) != operation.None || catalogue.RestrictionsOf(g.State, g.Engine).NoTransfer {
		return ""
	}
	for i := range g.Status.Replicas {
		r := &g.Status.Replicas[i]
		if r.Node != g.Status.Leader && g.isVoter(r.Node) && r.Condition == service.Fit && g.State.MayLead(g.Group, r.Node) && leads(r.Node)+2 <= leaderLeads {
			return r.Node
		}
	}
	return ""
}
