package mover

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/placer"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// This file carries out the moves that package plan chooses.

const (
	// stepTimeout limits one step, after which the group is looked at again.
	stepTimeout = 10 * time.Second
	// A move is given up if its new replica is broken for stalledMax, or for goneTicks if gossip
	// counts its node as gone.
	stalledMax = 20 * time.Second
	goneTicks  = 5
	// votersMany is a number of voters at which an engine may refuse one more, as vsr does.
	votersMany = 7
)

// examine asks a group's replicas, and judges it by this node's catalogue.
func (mv *Mover) examine(ctx context.Context, t router.Target) (plan.Group, error) {
	v := mv.cfg.Views.Get()
	g := v.ByID[t.Info.ID]
	if g == nil {
		return plan.Group{}, engine.ErrNoSuchGroup.Because("the catalogue does not have group %q", t.Info.Name)
	}
	return placer.Examine(v.State, g, mv.cfg.Survey.GroupReports(ctx, &g.GroupInfo)), nil
}

// move waits until a move can begin, and carries it out. It returns the move, nil if none was needed.
func (mv *Mover) move(ctx context.Context, t router.Target, force bool, choose func(plan.Group) (*catalogue.Move, error)) (*catalogue.Move, error) {
	var waits error
	var refused time.Time // since when too few members work
	for {
		mv.cfg.Catalogue.Renew(ctx)
		g, err := mv.examine(ctx, t)
		var m *catalogue.Move
		if err == nil {
			m, err = choose(g)
		}
		if err == nil && m == nil {
			return nil, nil
		}
		if err == nil {
			var j *job
			if j, err = mv.begin(ctx, t, g, *m, force); err == nil {
				return m, j.run(ctx)
			}
		}
		// After an election or a restart, members count as working only once the leader has heard from them.
		lacksQuorum := errors.Is(err, engine.ErrWouldLoseQuorum)
		if !lacksQuorum || refused.IsZero() {
			refused = time.Now()
		}
		mayPass := lacksQuorum && time.Since(refused) < health.SilenceMax
		if !mayPass && !plan.CanWait(err) {
			return nil, err
		}
		waits = router.RetryReason(ctx, waits, err)
		if !notify.Sleep(ctx, mv.cfg.Tick/4) {
			return nil, waits
		}
	}
}

// Execute implements placer.Config.Move.
func (mv *Mover) Execute(ctx context.Context, g plan.Group, m catalogue.Move) placer.Outcome {
	t, err := mv.cfg.Router.LookupID(g.ID, g.Name)
	if err != nil {
		return placer.Outcome{Err: err}
	}
	j, err := mv.begin(ctx, t, g, m, false)
	if err != nil {
		return placer.Outcome{Err: err}
	}
	err = j.run(ctx)
	return placer.Outcome{Begun: true, GivenUp: j.aborted != nil || j.Back, Err: err}
}

// begin records a move in the catalogue, unless it is in progress.
func (mv *Mover) begin(ctx context.Context, t router.Target, g plan.Group, m catalogue.Move, force bool) (*job, error) {
	j := &job{Mover: mv, target: t, Move: m, forced: force, recorded: g.State.FeatureLevel() >= level.Moves}
	if g.Move != nil {
		return j, nil
	}
	if err := g.CheckMoveByEra(&m, force); err != nil {
		return nil, err
	}
	j.ID, j.Force, j.members = identity.NewUUID(), force, new(g.Status.Membership.ID)
	adds := m.To != "" && !slices.Contains(g.Placed, m.To)
	if adds || m.InPlace() {
		if err := placer.CheckTarget(g.State, m.To, mv.cfg.Survey.AskCapacity(ctx)[m.To], g.Group); err != nil {
			return nil, err
		}
	}
	mv.cfg.Log.Info("a move begins", "group", g.Name, "from", g.State.NameOf(m.From), "to", g.State.NameOf(m.To))
	if j.recorded {
		return j, j.record(ctx, catalogue.Command{Op: catalogue.OpMove, Move: &j.Move, Nodes: g.Placed})
	}
	if j.Floor = g.Status.Health.Voters; m.To == "" || health.Of(g.Status, m.To).Suffrage == engine.Voter.String() {
		j.Floor--
	}
	if !adds {
		return j, nil
	}
	return j, j.record(ctx, catalogue.Command{Op: catalogue.OpPlace, Target: m.To})
}

// A job is one node's work on a move. Several may work on the same move: the catalogue ignores a
// stage of a move that has ended, and a leader refuses a change of members that have changed.
type job struct {
	*Mover
	target router.Target
	catalogue.Move
	plan.Attempt
	// recorded is false below level.Moves. Then only this job knows of the move, and it is not undone.
	recorded bool
	forced   bool      // by this job's operator, who may not be the one that has begun the move
	ended    bool      // only if the move is not recorded
	stalled  time.Time // since when the new replica is broken
	aborted  error     // why this job has given the move up
	members  *uint64   // the id of the membership before the move; nil if another job has begun it
}

// run takes steps until the move has ended. If ctx ends first, the leader of the system group goes on.
func (j *job) run(ctx context.Context) error {
	var waits error = engine.ErrDeadline
	for ctx.Err() == nil {
		g, err := j.examine(ctx, j.target)
		switch {
		case err != nil:
			return err
		case j.ended, j.recorded && (g.Move == nil || g.Move.ID != j.ID):
			return j.result(g)
		case j.recorded:
			j.Move = *g.Move
		}
		if err = j.step(ctx, g); !j.recorded && j.aborted != nil {
			return j.aborted
		}
		if err != nil && ctx.Err() == nil {
			waits = err
			notify.Sleep(ctx, j.cfg.Tick/4)
		}
	}
	if !j.recorded && j.Cleared {
		return engine.ErrMaybe.Because("%s; go on with 'diarchy group add-learner' and 'promote'", waits)
	}
	if !j.recorded {
		return engine.ErrMaybe.Because("%s; repeat the command to go on", waits)
	}
	return engine.ErrMaybe.Because("%s; the cluster goes on with the change by itself, see 'diarchy group status %s'", waits, j.target.Info.Name)
}

// result says how a move has ended.
func (j *job) result(g plan.Group) error {
	done := (j.To == "" || slices.Contains(g.Placed, j.To)) && (j.InPlace() || !slices.Contains(g.Placed, j.From))
	if j.Demotes() {
		done = slices.Contains(g.Voters(), j.To) && !slices.Contains(g.Voters(), j.From)
	}
	if fresh := health.Of(g.Status, j.To); j.InPlace() {
		done = done && fresh.Suffrage == engine.Voter.String() && fresh.Err == "" && !fresh.Era.Outside
	}
	keptMembers := j.members != nil && *j.members == g.Status.Membership.ID
	switch fresh, byEras := health.Of(g.Status, j.To), g.ChangesByEras(g.State); {
	case byEras && j.aborted != nil && keptMembers:
		return j.aborted
	case done && byEras && j.To != "" && j.hasGivenUpOn(fresh):
		return engine.ErrMaybe.Because("the members of group %q have changed, but the new %s: repair or replace it, see 'diarchy group status %[1]s'", g.Name, health.Describe(fresh))
	case done && j.InPlace() && keptMembers: // it has started automatically meanwhile
		return g.StaysInPlace(j.To)
	case done && (!j.Back || byEras || j.From != "" && !j.InPlace()):
		return nil
	case j.aborted != nil:
		return j.aborted
	case byEras && g.CalledOff != "":
		return engine.ErrConflict.Because("group %q has kept its members, because their new era was called off: %s", g.Name, g.CalledOff)
	}
	return engine.ErrNotCaughtUp.Because("group %q: the change was given up or called off meanwhile; the log of the leader of the group system may say why", g.Name)
}

// hasGivenUpOn reports whether a move by eras has ended although its new replica is broken. Another job may have given it
// up and ended it between two looks of this one.
func (j *job) hasGivenUpOn(fresh *service.ReplicaStatus) bool {
	isBroken := fresh.Condition == service.MachineDown || fresh.Condition == service.Stopped || fresh.Condition == service.Unreachable
	return j.Back && !fresh.Condition.Works() || isBroken && !j.Force && !j.forced
}

// step takes the next step. An error means that it has not got further.
func (j *job) step(whole context.Context, g plan.Group) error {
	ctx, cancel := context.WithTimeout(whole, stepTimeout)
	defer cancel()
	j.Vacant = j.Cleared && !slices.Contains(g.Placed, j.To) && j.cfg.Survey.IsVacant(ctx, j.To, g.ID)
	m := j.Move
	m.Force = m.Force || j.forced
	step := g.Next(&m, j.Attempt)
	if !step.Stalled || j.stalled.IsZero() {
		j.stalled = time.Now()
	}
	switch stalled := time.Since(j.stalled); {
	case step.Refusal != nil:
		return j.abort(ctx, step.Refusal)
	case stalled > stalledMax, stalled > goneTicks*j.cfg.Tick && slices.ContainsFunc(j.Targets(), j.cfg.Gossip.Gone):
		return j.abort(ctx, engine.ErrNotCaughtUp.Because("%s; the change was given up", step.Wait))
	case step.Wait != nil:
		return step.Wait
	case step.Stage != "":
		return j.reach(ctx, step.Stage, health.Of(g.Status, j.To).Suffrage == engine.Voter.String())
	case step.Era != nil:
		j.cfg.Log.Info("a step of a move", "group", g.Name, "step", "new era", "joins", g.State.NameOf(step.Era.Joins), "leaves", g.State.NameOf(step.Era.Leaves))
		return j.record(ctx, catalogue.Command{Op: catalogue.OpSwitch, Stage: catalogue.Prepared, Eras: &service.Eras{Switch: step.Era}, Move: &catalogue.Move{ID: j.ID}})
	case j.recorded && !j.isCurrent(ctx):
		return engine.ErrNoQuorum.Because("the leader of the group system has not confirmed the move")
	}
	j.cfg.Log.Info("a step of a move", "group", g.Name, "step", step.Change.Op, "of", g.State.NameOf(step.Change.Node))
	err := j.changeAtLeader(ctx, j.target, step.Change, g.Status.Membership.ID, m.Force)
	switch {
	case errors.Is(err, engine.ErrConflict) && step.Change.Op == engine.Promote && g.Status.Health.Voters >= votersMany && !j.Full:
		j.Full = true
	case errors.Is(err, engine.ErrConflict), errors.Is(err, engine.ErrWouldLoseQuorum), errors.Is(err, engine.ErrInvalid), errors.Is(err, engine.ErrUnsupported):
		_ = j.abort(whole, err) // if this fails, the next step is refused again
	}
	return err
}

// isCurrent asks the catalogue's leader whether the move still is what this job believes. The members
// were read before, so no step can follow from a move that had ended by then.
func (j *job) isCurrent(ctx context.Context) bool {
	if !j.cfg.Catalogue.Renew(ctx) {
		return false
	}
	g := j.cfg.Views.Get().ByID[j.target.Info.ID]
	return g != nil && g.Move != nil && *g.Move == j.Move
}

func (j *job) abort(ctx context.Context, why error) error {
	if j.Back {
		return nil
	}
	j.cfg.Log.Warn("a move is given up", "group", j.target.Info.Name, "err", why)
	if j.aborted = why; !j.recorded {
		return nil
	}
	return j.reach(ctx, catalogue.Back, false)
}

// reach tells the catalogue of a stage. Below level.Moves it tells only what that means for placement.
func (j *job) reach(ctx context.Context, stage catalogue.Stage, votes bool) (err error) {
	switch {
	case j.recorded:
		return j.record(ctx, catalogue.Command{Op: catalogue.OpStage, Move: &catalogue.Move{ID: j.ID, Vote: votes}, Stage: stage})
	case stage == catalogue.Refilled:
		return j.record(ctx, catalogue.Command{Op: catalogue.OpPlace, Target: j.To})
	case stage == catalogue.Cleared, j.From != "" && !j.InPlace():
		err = j.record(ctx, catalogue.Command{Op: catalogue.OpUnplace, Target: j.From})
	}
	if err == nil {
		j.Cleared, j.ended = true, stage == catalogue.Finished
	}
	return err
}

// record changes the group's entry in the catalogue, and waits until this node's copy has the change.
func (j *job) record(ctx context.Context, c catalogue.Command) error {
	c.ID = j.target.Info.ID
	r, err := j.cfg.Catalogue.Propose(ctx, c, nil)
	if err != nil {
		return err
	}
	has := func(v *view.View) bool { return v.State.Number >= r.Token.Number }
	for !has(j.cfg.Views.Get()) {
		if ctx.Err() != nil {
			return engine.ErrMaybe.Because("the catalogue has the change of group %q, but this node has not seen it yet", j.target.Info.Name)
		}
		if !j.cfg.Catalogue.Renew(ctx) || !has(j.cfg.Views.Get()) {
			notify.Sleep(ctx, j.cfg.Tick/4)
		}
	}
	return nil
}

// cancelMove undoes the move that gives a node a replica, if there is one, and reports whether there was.
func (mv *Mover) cancelMove(ctx context.Context, t router.Target, node engine.NodeID, r service.ChangeRequest) (bool, error) {
	if g := mv.cfg.Views.Get().ByID[t.Info.ID]; g == nil || g.Move == nil || g.Move.To != node {
		return false, nil
	}
	g, err := mv.examine(ctx, t)
	if err != nil || g.Move == nil || g.Move.To != node || r.BasedOn != 0 && r.BasedOn != g.Status.Membership.ID {
		return false, err
	}
	j := &job{Mover: mv, target: t, Move: *g.Move, recorded: true, forced: r.Force}
	if err := j.abort(ctx, errors.New("an operator removes the new replica")); err != nil {
		return false, err
	}
	if err := j.run(ctx); err != nil && ctx.Err() != nil {
		return false, err
	}
	return true, nil
}
