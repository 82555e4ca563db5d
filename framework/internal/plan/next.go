package plan

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// A Step has one of its fields set.
type Step struct {
	// Change is for the group's leader. It holds only for the membership that the step was chosen by.
	Change engine.Change
	// Stage is for the catalogue, and so is Era: a switch to other members.
	Stage catalogue.Stage
	Era   *service.Switch
	// Wait says why there is nothing to do now. Stalled is true if that is a fault of the new replica,
	// and not just slowness.
	Wait    error
	Stalled bool
	// Refusal says why the move cannot go on.
	Refusal error
}

// Attempt is what only the node that works on a move knows.
type Attempt struct {
	// Vacant: the node of the new replica has answered that it has no replica.
	Vacant bool
	// Full: the engine has refused one more voter. Then the old replica goes before the new one votes.
	Full bool
	// Floor is the number of voters that the move must leave. It is for moves that the catalogue cannot
	// record, of which several may count on the same new replica.
	Floor int
}

func change(op engine.ChangeOp, id engine.NodeID) Step {
	return Step{Change: engine.Change{Op: op, Node: id}}
}

// Next returns the next step of a move. The old replica goes only when the new one has its place,
// and works.
func (g Group) Next(m *catalogue.Move, a Attempt) Step {
	if g.ChangesByEras(g.State) {
		return g.nextByEra(m, a)
	}
	step := g.next(m, a)
	if held, is := g.heldByStates(m, step.Change); is {
		return held
	}
	return step
}

func (g Group) next(m *catalogue.Move, a Attempt) Step {
	if err := g.CheckSteady(); err != nil {
		return Step{Wait: err}
	}
	fresh := health.Of(g.Status, m.To)
	switch {
	case m.Promotes():
		return g.promote(m)
	case m.Back:
		return g.undo(m)
	case m.HeedsTie(g.State) && g.IsTied() && !g.isVoter(m.To):
		return Step{Refusal: errTied}
	case m.To == "":
		return g.leave(m.From, a)
	case m.To != m.From && !g.isVoter(m.To) && g.isLeaving(m.To):
		return Step{Refusal: engine.ErrConflict.Because("node %s is being drained, or has been replaced", g.State.NameOf(m.To))}
	case m.InPlace() && !m.Cleared && fresh.Err != "" && g.isMember(m.To):
		return change(engine.Remove, m.To)
	case m.InPlace() && !m.Cleared && fresh.Err != "":
		return Step{Stage: catalogue.Cleared}
	case m.Cleared && !slices.Contains(g.Placed, m.To) && a.Vacant:
		return Step{Stage: catalogue.Refilled}
	case m.Cleared && !slices.Contains(g.Placed, m.To), !runs(fresh):
		return g.await(fresh)
	case !g.isMember(m.To):
		return change(engine.AddLearner, m.To)
	case m.From == "" && m.Planned && !m.Sites && !g.System && !fresh.Condition.Works(): // a learner that can never vote must not stay
		return g.await(fresh)
	case m.From == "", m.InPlace() && g.isVoter(m.To):
		return Step{Stage: catalogue.Finished}
	case !fresh.Condition.Works() && !m.Force:
		return g.await(fresh)
	case !g.isVoter(m.To) && (m.Vote || g.isVoter(m.From)):
		if a.Full && g.isVoter(m.From) {
			return change(retirement(m), m.From)
		}
		return change(engine.Promote, m.To)
	case m.Demotes() && g.isVoter(m.From):
		return change(engine.Demote, m.From)
	case m.Demotes():
		return Step{Stage: catalogue.Finished}
	}
	return g.leave(m.From, a)
}

// retirement is the change that takes the vote from a move's old replica.
func retirement(m *catalogue.Move) engine.ChangeOp {
	if m.Demotes() {
		return engine.Demote
	}
	return engine.Remove
}

var errTied = engine.ErrConflict.Because("an operator has tied the group to its nodes")

// promote gives one learner a vote, or two. With two it is both or neither: between the two steps the group has two
// voters, and stops with the loss of either. So it begins only while both work, and waits for no slow one after that.
func (g Group) promote(m *catalogue.Move) Step {
	pending := slices.DeleteFunc(m.Targets(), g.isVoter)
	halfway := len(pending) < len(m.Targets())
	switch {
	case len(pending) == 0:
		return Step{Stage: catalogue.Finished}
	case m.Back && g.isVoter(m.To) && !g.IsTied(): // in a group that was tied meanwhile, the vote may be the operator's
		return change(engine.Demote, m.To)
	case m.Back:
		return Step{Stage: catalogue.Abandoned}
	case g.IsTied() && !halfway:
		return Step{Refusal: errTied}
	}
	for _, id := range pending {
		switch fresh := health.Of(g.Status, id); {
		case !g.isMember(id) || g.isLeaving(id):
			return Step{Refusal: engine.ErrConflict.Because("node %s is being drained, or is no member any more", g.State.NameOf(id))}
		case !fresh.Condition.Works():
			step := g.await(fresh)
			step.Stalled = step.Stalled || halfway
			return step
		}
	}
	return change(engine.Promote, pending[0])
}

func (g Group) isLeaving(id engine.NodeID) bool {
	n := g.State.Node(id)
	return n != nil && !n.IsFree()
}

// runs reports whether a replica can be sent entries.
func runs(r *service.ReplicaStatus) bool {
	return r.Reachable && r.Err == "" && r.Condition != service.Starting
}

func (g Group) await(fresh *service.ReplicaStatus) Step {
	fresh.Name = g.State.NameOf(fresh.Node)
	broken := slices.Contains([]service.Condition{service.Unreachable, service.Stopped, service.DiskHangs, service.DiskFull, service.CutOff}, fresh.Condition)
	return Step{
		Wait:    engine.ErrNotCaughtUp.Because("group %q: the new %s", g.Name, health.Describe(fresh)),
		Stalled: broken || fresh.Machine.State == "down" || fresh.Machine.State == "halted",
	}
}

// leave removes the old replica.
func (g Group) leave(from engine.NodeID, a Attempt) Step {
	switch {
	case !g.isMember(from):
		return Step{Stage: catalogue.Finished}
	case g.isVoter(from) && g.Status.Health.Voters <= a.Floor:
		return Step{Refusal: engine.ErrConflict.Because("another change of group %q came first, and this one would leave too few voters: repeat the command", g.Name)}
	}
	return change(engine.Remove, from)
}

// undo removes the new replica, unless it has taken the old one's place already.
func (g Group) undo(m *catalogue.Move) Step {
	switch {
	case m.Demotes() && g.isVoter(m.To) && !g.isVoter(m.From):
		return Step{Stage: catalogue.Finished}
	case m.Demotes() && g.isVoter(m.To):
		return change(engine.Demote, m.To)
	case m.Demotes() && g.isMember(m.From) && !g.isVoter(m.From) && !g.isLeaving(m.From): // it has gone first, because the engine was full
		return change(engine.Promote, m.From)
	case m.From != "" && !m.InPlace() && !g.isMember(m.From) && (m.To == "" || g.isVoter(m.To) || g.isMember(m.To) && !m.Vote):
		return Step{Stage: catalogue.Finished}
	case m.Added && g.isMember(m.To):
		return change(engine.Remove, m.To)
	}
	return Step{Stage: catalogue.Abandoned}
}
