package failover

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/failovervote"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// A failover has four stages. The node that has the command keeps no state of its own: it looks at its site, and takes
// the step that is missing. So a repeat on any node, or a second operator, only helps the first.
//
//  1. A majority of the site's nodes each find that no voter of the other site responds.
//  2. They agree on the survivors of the system group (package failovervote), and those recover their replicas.
//  3. The recovered catalogue gets one command, which marks the other site as out and has the survivors of every group.
//     It also ends the standby, so a second command changes nothing.
//  4. Each survivor finds itself in the catalogue, and recovers its replica (supervisor/recovery.go). That needs no operator.
//
// Until stage 3, no group but the catalogue has lost anything. If the other site responds again by then, a repeat finishes
// stage 2, because a catalogue that is half recovered serves nobody, and refuses the rest.

// An attempt is one call of Participant.Run or DryRun.
type attempt struct {
	*Participant
	ballot  failovervote.Ballot
	checked time.Time       // when stage 1 was done; zero before
	present []engine.NodeID // the nodes that have responded in it
	begun   bool            // something may have changed
	// fates has the outcomes from before this call has changed anything.
	fates []plan.Fate
}

// hasHappened reports whether a catalogue has a failover by this node's site, and no new standby since.
func (t *attempt) hasHappened(s *catalogue.State) bool {
	return len(s.Standby) == 0 && len(s.Out) > 0 && s.SiteOf(t.cfg.ID) == catalogue.Active
}

func (t *attempt) dryRun(ctx context.Context) (service.TakeOverReport, error) {
	v := t.cfg.Views.Get()
	if t.hasHappened(v.State) {
		return t.result(ctx, v.State), nil
	}
	sides, err := plan.SidesOf(v.State, t.cfg.ID)
	if err == nil {
		err = t.check(ctx, v, sides)
	}
	if err != nil {
		return service.TakeOverReport{}, err
	}
	return takeOverReport(v.State.ZonesOf(sides.Lost), fatesOf(v.State, sides.Own, t.surveySite(ctx, v.State, sides.Own))), nil
}

func (t *attempt) run(ctx context.Context) (service.TakeOverReport, error) {
	var waits error = engine.ErrDeadline
	for ctx.Err() == nil && t.cfg.Running.Err() == nil {
		v := t.cfg.Views.Get()
		if t.hasHappened(v.State) {
			return t.awaitGroups(ctx)
		}
		switch err := t.step(ctx, v); {
		case ctx.Err() != nil:
		case err == nil:
			continue
		case plan.CanWait(err), engine.HappenedOf(err) == engine.Maybe, t.cfg.Views.Get() != v:
			waits = err
		case t.begun:
			return service.TakeOverReport{}, engine.ErrMaybe.Because("%s; only the group system may have been recovered", err)
		default:
			return service.TakeOverReport{}, err
		}
		notify.Sleep(ctx, t.cfg.Tick/8+rand.N(t.cfg.Tick/4)) // at random, so that two proposers do not outbid each other for ever
	}
	if t.begun {
		return service.TakeOverReport{}, engine.ErrMaybe.Because("the take-over is not finished: %s; repeat the command", waits)
	}
	return service.TakeOverReport{}, engine.ErrDeadline.Because("the take-over has not begun: %s", waits)
}

// step takes stage 2 or 3, whichever is due.
func (t *attempt) step(ctx context.Context, v *view.View) error {
	sides, err := plan.SidesOf(v.State, t.cfg.ID)
	if err != nil {
		return err
	}
	system, answers := v.ByID[t.cfg.Identity.SystemID()], t.surveySite(ctx, v.State, sides.Own)
	for _, r := range answers.On(system.ID) {
		if r.Incarnation > system.Incarnation {
			t.begun = true
			return t.recoverSystem(ctx, matterOf(v, sides), nil)
		}
	}
	if t.checked.IsZero() {
		if err := t.check(ctx, v, sides); err != nil {
			return err
		}
		t.checked = time.Now()
		return nil // that has taken time, so look again
	}
	if err := t.checkComplete(v.State, sides, answers); err != nil {
		return err
	}
	switch f := plan.FateOf(v.State, system, sides.Own, answers.On(system.ID)); f.Outcome {
	case service.GoesOn:
		return t.record(ctx, sides)
	case service.ToRecover:
		t.fates = fatesOf(v.State, sides.Own, answers)
		return t.recoverSystem(ctx, matterOf(v, sides), f.Survivors)
	}
	return engine.ErrConflict.Because("no node of this side that answers has a working replica of the group system: see 'diarchy status'")
}

// startTicks is how long a failover waits for a replica that is starting, or for a node that has stopped responding.
const startTicks = 30

// checkComplete returns an error while a plan would leave out a replica that is about to respond. Leaving it out is permanent, but
// one such replica must not hold up all groups for ever.
func (t *attempt) checkComplete(s *catalogue.State, sides plan.Sides, answers health.Survey) error {
	reached, patient := 0, time.Since(t.checked) < startTicks*t.cfg.Tick
	for id, a := range answers {
		late := !a.Reached && slices.Contains(t.present, id)
		for _, r := range a.Reports {
			late = late || r.Status.Role == engine.RoleStopped.String() && r.Status.Err == ""
		}
		if late && patient {
			return engine.ErrNoQuorum.Because("node %s is starting replicas, or has stopped answering", s.NameOf(id))
		}
		if a.Reached {
			reached++
		}
	}
	if 2*reached <= len(sides.Own) {
		return engine.ErrNoQuorum.Because("only %d of this side's %d nodes answer now", reached, len(sides.Own))
	}
	return nil
}

func matterOf(v *view.View, sides plan.Sides) failovervote.Matter {
	return failovervote.Matter{Incarnation: v.ByName[service.SystemGroup].Incarnation, Nodes: sides.Own}
}

// surveySite asks the nodes of this site about all their replicas.
func (t *attempt) surveySite(ctx context.Context, s *catalogue.State, own []engine.NodeID) health.Survey {
	ask := map[engine.NodeID][]engine.UUID{}
	for _, id := range own {
		ask[id] = nil
		for _, g := range s.GroupsOn(id) {
			ask[id] = append(ask[id], g.ID)
		}
	}
	return t.cfg.Survey.AskNodes(ctx, ask)
}

func fatesOf(s *catalogue.State, own []engine.NodeID, answers health.Survey) (fates []plan.Fate) {
	for _, g := range s.AllGroups() {
		fates = append(fates, plan.FateOf(s, g, own, answers.On(g.ID)))
	}
	return fates
}

func takeOverReport(out []string, fates []plan.Fate) service.TakeOverReport {
	rep := service.TakeOverReport{Out: out}
	for _, f := range fates {
		rep.Groups = append(rep.Groups, f.TakenGroup)
	}
	return rep
}

// check is stage 1.
func (t *attempt) check(ctx context.Context, v *view.View, sides plan.Sides) error {
	agreed, errs := t.ask(ctx, sides.Own, failovervote.Request{Step: failovervote.Check, Matter: matterOf(v, sides)})
	var silent []string
	t.present = nil
	for _, id := range sides.Own {
		switch err := errs[id]; {
		case errors.Is(err, engine.ErrConflict), errors.Is(err, engine.ErrChangeInProgress):
			return err
		case err != nil:
			silent = append(silent, v.NodeName(id))
		default:
			t.present = append(t.present, id)
		}
	}
	if slices.Sort(silent); 2*len(agreed) <= len(sides.Own) {
		return engine.ErrConflict.Because("a take-over needs a majority of this side's %d nodes, and these do not answer: %s",
			len(sides.Own), strings.Join(silent, ", "))
	}
	return nil
}

// recoverSystem is stage 2. It returns an error that says what to wait for.
func (t *attempt) recoverSystem(ctx context.Context, m failovervote.Matter, proposed []engine.NodeID) error {
	ask := func(ctx context.Context, q failovervote.Request) []failovervote.Record {
		t.begun = t.begun || q.Step == failovervote.Accept
		answers, _ := t.ask(ctx, m.Nodes, q)
		return answers
	}
	var survivors []engine.NodeID
	if survivors, t.ballot = failovervote.Agree(ctx, ask, m, t.ballot, proposed); survivors == nil {
		return engine.ErrNoQuorum.Because("no majority of this side's nodes has agreed on how to recover the group system")
	}
	_, errs := t.ask(ctx, survivors, failovervote.Request{Step: failovervote.Recover, Matter: m, Survivors: survivors})
	wait, cancel := context.WithTimeout(ctx, 2*t.cfg.Tick)
	defer cancel()
	if t.cfg.Catalogue.Await(wait, func(v *view.View) bool { return v.ByName[service.SystemGroup].Incarnation != m.Incarnation }) {
		return nil
	}
	for id, err := range errs {
		return engine.ErrNoQuorum.Because("the group system waits for node %s (%s): start it, or if it is gone for good, "+
			"see 'diarchy group recover --help'", t.cfg.Views.Get().NodeName(id), err)
	}
	return engine.ErrNoQuorum.Because("the recovered group system has no leader yet")
}

// record is stage 3. It plans by the catalogue of the system group's leader, which has all that any node of this site knew.
func (t *attempt) record(ctx context.Context, was plan.Sides) error {
	if !t.cfg.Catalogue.Renew(ctx) {
		return engine.ErrNoQuorum.Because("the group system has its voters on this side, and no leader: see 'diarchy status'")
	}
	s := t.cfg.Views.Get().State
	sides, err := plan.SidesOf(s, t.cfg.ID)
	if err != nil || sides.Lost != was.Lost {
		return err
	}
	answers := t.surveySite(ctx, s, sides.Own)
	if err := t.checkComplete(s, sides, answers); err != nil {
		return err
	}
	fates := fatesOf(s, sides.Own, answers)
	c := catalogue.Command{Op: catalogue.OpTakeOver, Zones: s.Standby, Cancel: sides.Lost == catalogue.Standby}
	for i, g := range s.AllGroups() {
		if f := fates[i]; f.Outcome == service.ToRecover {
			c.Recoveries = append(c.Recoveries, catalogue.Recovery{ID: g.ID, Incarnation: g.Incarnation, Survivors: f.Survivors})
		}
	}
	if t.begun = true; t.fates == nil {
		t.fates = fates
	}
	t.cfg.Log.Warn("this side takes over", "out", s.ZonesOf(sides.Lost), "groups", len(c.Recoveries))
	_, err = t.cfg.Catalogue.Change(ctx, c)
	return err
}

// awaitGroups waits for stage 4.
func (t *attempt) awaitGroups(ctx context.Context) (service.TakeOverReport, error) {
	pending := func(v *view.View) (names []string) {
		for _, g := range v.State.AllGroups() {
			if g.Survivors != nil {
				names = append(names, g.Name)
			}
		}
		return names
	}
	if !t.cfg.Catalogue.Await(ctx, func(v *view.View) bool { return pending(v) == nil }) {
		names := pending(t.cfg.Views.Get())
		return service.TakeOverReport{}, engine.ErrMaybe.Because("the take-over has happened, and goes on by itself; "+
			"%d groups are not recovered yet, such as %s: see 'diarchy status'", len(names), strings.Join(names[:min(len(names), 3)], ", "))
	}
	isUnsure := func(g service.TakenGroup) bool { return g.OrLater && g.Outcome == service.GoesOn }
	for until := time.Now().Add(replayTicks * t.cfg.Tick); ; {
		rep := t.result(ctx, t.cfg.Views.Get().State)
		if !slices.ContainsFunc(rep.Groups, isUnsure) || time.Now().After(until) || !notify.Sleep(ctx, t.cfg.Tick/4) {
			return rep, nil
		}
	}
}

// replayTicks is how long the report waits for machines that have yet to execute their recovered logs.
const replayTicks = 5

// result reports on a failover that has happened. Until a group has executed its recovery, it keeps the last command that
// this call has seen before.
func (t *attempt) result(ctx context.Context, s *catalogue.State) service.TakeOverReport {
	own := s.NodesOn(catalogue.Active)
	answers := t.surveySite(ctx, s, own)
	fates := fatesOf(s, own, answers)
	for i, g := range s.AllGroups() {
		f := &fates[i]
		if f.Outcome == service.ToRecover && g.Survivors == nil { // its learner was away at the time
			f.Outcome, f.TakenGroup.Survivors = service.LeftNoLearner, nil
		}
		at := slices.IndexFunc(t.fates, func(old plan.Fate) bool { return old.Name == f.Name })
		if at >= 0 {
			old := &t.fates[at]
			f.Number, f.Time, f.OrLater, f.Silence = old.Number, old.Time, old.OrLater, old.Silence
		}
		if f.Outcome == service.GoesOn && (at < 0 || t.fates[at].Outcome == service.ToRecover) {
			f.NoteRecovery(g, answers.On(g.ID))
		}
	}
	return takeOverReport(s.ZonesOf(catalogue.Out), fates)
}
