package plan

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// This file has the moves of a group whose engine has fixed members. Where another group promotes a learner and removes a
// voter, this one begins an era with other members. See docs/internals/adr/0011-members-by-eras.md.

// ChangeByEra chooses the move for an operator's change. A promotion adds the node as a voter.
func (g Group) ChangeByEra(c engine.Change) (*catalogue.Move, error) {
	m := &catalogue.Move{To: c.Node, Vote: true}
	if c.Op == engine.Remove {
		m = &catalogue.Move{From: c.Node, Ties: true}
	}
	switch err := g.checkFree(); {
	case c.Op == engine.AddLearner || c.Op == engine.Demote:
		return nil, g.CheckHasLearners(g.State)
	case c.Op != engine.Promote && c.Op != engine.Remove:
		return nil, engine.ErrInvalid.Because("unknown membership step %d", c.Op)
	case g.isUnderWay(m.From, m.To):
		return g.Move, nil
	case err != nil:
		return nil, err
	case c.Op == engine.Promote && g.isMember(c.Node) && slices.Contains(g.Placed, c.Node):
		return nil, nil
	case c.Op == engine.Promote && g.State.CheckVotes(c.Node) != nil:
		return nil, g.State.CheckVotes(c.Node)
	case c.Op == engine.Remove && !g.has(c.Node):
		return nil, engine.ErrNoSuchNode.Because("node %s is no member of group %q", g.State.NameOf(c.Node), g.Name)
	}
	return m, nil
}

// CheckMoveByEra returns the refusal that a move would meet only after its joiner has started.
func (g Group) CheckMoveByEra(m *catalogue.Move, force bool) error {
	joins, leaves := m.To, m.From
	if !m.InPlace() && g.isMember(joins) {
		joins = ""
	}
	if !g.isMember(leaves) || joins != "" && len(g.Status.Membership.Members) == 1 {
		leaves = ""
	}
	if !g.ChangesByEras(g.State) || joins == "" && leaves == "" {
		return nil
	}
	return g.checkEraWorks(g.eraWith(joins, leaves), force)
}

// nextByEra is Next for such a group.
func (g Group) nextByEra(m *catalogue.Move, a Attempt) Step {
	switch err := g.CheckSteady(); {
	case g.Switch != nil:
		return Step{Wait: engine.ErrChangeInProgress.Because("group %q is beginning an era with other members: %s", g.Name, g.Status.SwitchProgress())}
	case err != nil:
		return Step{Wait: err}
	case health.Of(g.Status, g.Status.Leader).Era.ID != g.Era.ID: // its members are not those of the catalogue's era
		return Step{Wait: engine.ErrNoQuorum.Because("group %q has no leader in its present era", g.Name)}
	}
	fresh, isPlaced := health.Of(g.Status, m.To), slices.Contains(g.Placed, m.To)
	joins := m.To != "" && (!g.isMember(m.To) || m.InPlace() && (!isPlaced || !runs(fresh) || fresh.Era.Outside))
	leaves := !m.InPlace() && g.isMember(m.From)
	switch {
	case !joins && !leaves:
		return g.finishByEra(m, fresh)
	case m.Back && m.Added && g.isMember(m.To): // a single replica has moved halfway
		return g.beginEra(m, "", m.To)
	case m.Back:
		return Step{Stage: catalogue.Abandoned}
	case m.HeedsTie(g.State) && g.IsTied() && !g.isMember(m.To):
		return Step{Refusal: errTied}
	case joins && !m.InPlace() && g.isLeaving(m.To):
		return Step{Refusal: engine.ErrConflict.Because("node %s is being drained, or has been replaced", g.State.NameOf(m.To))}
	case m.InPlace() && !m.Cleared && (fresh.Err != "" || fresh.Era.Outside):
		return Step{Stage: catalogue.Cleared}
	case m.Cleared && !isPlaced && a.Vacant:
		return Step{Stage: catalogue.Refilled}
	case joins && (!isPlaced || !runs(fresh) || fresh.Era.ID != g.Era.ID): // a replica founds no era that is older than its record
		step := g.await(fresh)
		step.Stalled = step.Stalled && !fresh.Era.Outside
		return step
	}
	if held, is := g.heldByStates(m, engine.Change{Op: engine.Remove, Node: m.From}); is {
		return held
	}
	switch {
	case !joins && isFetching(fresh): // a single replica has moved halfway
		return g.awaitJoiner(fresh)
	case !joins:
		return g.beginEra(m, "", m.From)
	case m.InPlace() || leaves && len(g.Status.Membership.Members) > 1:
		return g.beginEra(m, m.To, m.From)
	}
	return g.beginEra(m, m.To, "") // only a member of both eras has a state for the new one
}

// finishByEra ends a move whose members have changed, once the new replica works or is broken. Nothing is undone any more.
func (g Group) finishByEra(m *catalogue.Move, fresh *service.ReplicaStatus) Step {
	if m.To == "" || m.Back || m.Force || fresh.Condition.Works() {
		return Step{Stage: catalogue.Finished}
	}
	return g.awaitJoiner(fresh)
}

// awaitJoiner waits for a new member. To copy the state, it may take as long as it needs.
func (g Group) awaitJoiner(fresh *service.ReplicaStatus) Step {
	step := g.await(fresh)
	step.Stalled = step.Stalled && !isFetching(fresh) || fresh.Era.Outside
	return step
}

// isFetching reports whether a replica has yet to get its first snapshot in its era, and can.
func isFetching(r *service.ReplicaStatus) bool {
	return runs(r) && r.Era.Number > 0 && !r.Era.Anchored && r.Condition != service.DiskFull
}

func (g Group) beginEra(m *catalogue.Move, joins, leaves engine.NodeID) Step {
	w := g.eraWith(joins, leaves)
	if err := g.checkEraWorks(w, m.Force); err != nil {
		return Step{Wait: err, Stalled: true}
	}
	return Step{Era: w}
}

func (g Group) eraWith(joins, leaves engine.NodeID) *service.Switch {
	members := slices.DeleteFunc(slices.Clone(g.Status.Membership.Members), func(m engine.Member) bool { return m.ID == leaves })
	if joins != "" {
		members = append(members, engine.Member{ID: joins, Suffrage: engine.Voter})
	}
	return &service.Switch{To: g.Status.NextEra(), Members: members, Joins: joins, Leaves: leaves}
}

// checkEraWorks refuses an era whose quorum needs the joiner, which has not shown that it can hold the state. A group of one
// or two members cannot change in any other way. Not even "force" accepts an era that the leader could not decide.
func (g Group) checkEraWorks(w *service.Switch, force bool) error {
	stay, join := 0, 0
	for _, m := range w.Members {
		if m.ID == w.Joins {
			join++
		} else if health.Of(g.Status, m.ID).Condition.Works() {
			stay++
		}
	}
	const next = "repair or replace the others first, see 'diarchy group status %[3]s'"
	switch quorum := len(w.Members)/2 + 1; {
	case len(w.Members) == 0:
		return engine.ErrWouldLoseQuorum.Because("node %s is the only voter of group %q", g.State.NameOf(w.Leaves), g.Name)
	case stay == 0 || stay+join < quorum:
		return engine.ErrWouldLoseQuorum.Because("after this change only %d of the %d voters of group %q would work: "+next, stay+join, len(w.Members), g.Name)
	case stay < quorum && len(w.Members) > 2 && !force:
		return engine.ErrWouldLoseQuorum.Because("after this change only %d of the %d voters of group %q would work without the new one: "+next+
			"; --force does it anyway and may stop the group", stay, len(w.Members), g.Name)
	}
	return nil
}
