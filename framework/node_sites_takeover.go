package framework

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/internal/others"
	"github.com/diarchy/diarchy/framework/internal/takeover"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/plan"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
)

// A take-over has four stages. The node that has the command keeps no state of its own: it looks at its side, and takes
// the step that is missing. So a repeat on any node, or a second operator, only helps the first.
//
//  1. A majority of the side's nodes each find that no voter of the other side answers.
//  2. They agree on the survivors of the system group (package takeover), and those recover their replicas.
//  3. The recovered catalogue gets one command, which marks the other side as out and has the survivors of every group.
//     It also ends the standby, so a second command changes nothing.
//  4. Each survivor finds itself in the catalogue, and recovers its replica (node_recover.go). That needs no operator.
//
// Until stage 3, no group but the catalogue has lost anything. If the other side answers again by then, a repeat finishes
// stage 2, because a catalogue that is half recovered serves nobody, and refuses the rest.

// successor is the part of a node that takes part in take-overs.
type successor struct {
	nodeEnv
	replicas  *replicaSet
	survey    *survey
	catalogue *catalogueClient
	acceptor  *takeover.Acceptor
}

// TakeOver implements service.Sites.
func (n *Node) TakeOver(ctx context.Context, acceptLoss bool) (service.TakeOverReport, error) {
	ctx, cancel := withDefaultTimeout(ctx, replaceTimeout)
	defer cancel()
	if err := n.views.Get().NeedsLevel("a take-over", level.Sites); err != nil {
		return service.TakeOverReport{}, err
	}
	t := &takingOver{successor: n.successor, ballot: takeover.Ballot{Round: 1, ID: newUUID()}}
	if !acceptLoss {
		return t.dryRun(ctx)
	}
	rep, err := t.run(ctx)
	return rep, n.router.clientError(err)
}

// takingOver is one call of Node.TakeOver.
type takingOver struct {
	*successor
	ballot  takeover.Ballot
	checked time.Time       // when stage 1 was done; zero before
	present []engine.NodeID // the nodes that have answered in it
	begun   bool            // something may have changed
	// fates has the outcomes from before this call has changed anything.
	fates []plan.Fate
}

// hasHappened reports whether a catalogue has a take-over by this node's side, and no new standby since.
func (t *takingOver) hasHappened(s *catalogue.State) bool {
	return len(s.Standby) == 0 && len(s.Out) > 0 && s.SiteOf(t.cfg.ID) == catalogue.Active
}

func (t *takingOver) dryRun(ctx context.Context) (service.TakeOverReport, error) {
	v := t.views.Get()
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
	return takeOverReport(v.State.ZonesOf(sides.Lost), fatesOf(v.State, sides.Own, t.look(ctx, v.State, sides.Own))), nil
}

func (t *takingOver) run(ctx context.Context) (service.TakeOverReport, error) {
	var waits error = engine.ErrDeadline
	for ctx.Err() == nil && t.ctx.Err() == nil {
		v := t.views.Get()
		if t.hasHappened(v.State) {
			return t.awaitGroups(ctx)
		}
		switch err := t.step(ctx, v); {
		case ctx.Err() != nil:
		case err == nil:
			continue
		case plan.CanWait(err), engine.HappenedOf(err) == engine.Maybe, t.views.Get() != v:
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
func (t *takingOver) step(ctx context.Context, v *view.View) error {
	sides, err := plan.SidesOf(v.State, t.cfg.ID)
	if err != nil {
		return err
	}
	system, answers := v.ByID[t.identity.systemID()], t.look(ctx, v.State, sides.Own)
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

// startTicks is how long a take-over waits for a replica that is starting, or for a node that has stopped answering.
const startTicks = 30

// checkComplete returns an error while a plan would leave out a replica that is about to answer. That is for good, but
// one such replica must not hold up all groups for ever.
func (t *takingOver) checkComplete(s *catalogue.State, sides plan.Sides, answers health.Survey) error {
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

func matterOf(v *view.View, sides plan.Sides) takeover.Matter {
	return takeover.Matter{Incarnation: v.ByName[service.SystemGroup].Incarnation, Nodes: sides.Own}
}

// look asks the nodes of this side about all their replicas.
func (t *takingOver) look(ctx context.Context, s *catalogue.State, own []engine.NodeID) health.Survey {
	ask := map[engine.NodeID][]engine.UUID{}
	for _, id := range own {
		ask[id] = nil
		for _, g := range s.GroupsOn(id) {
			ask[id] = append(ask[id], g.ID)
		}
	}
	return t.survey.askEach(ctx, ask)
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
func (t *takingOver) check(ctx context.Context, v *view.View, sides plan.Sides) error {
	agreed, errs := t.ask(ctx, sides.Own, takeover.Request{Step: takeover.Check, Matter: matterOf(v, sides)})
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
func (t *takingOver) recoverSystem(ctx context.Context, m takeover.Matter, proposed []engine.NodeID) error {
	ask := func(ctx context.Context, q takeover.Request) []takeover.Record {
		t.begun = t.begun || q.Step == takeover.Accept
		answers, _ := t.ask(ctx, m.Nodes, q)
		return answers
	}
	var survivors []engine.NodeID
	if survivors, t.ballot = takeover.Agree(ctx, ask, m, t.ballot, proposed); survivors == nil {
		return engine.ErrNoQuorum.Because("no majority of this side's nodes has agreed on how to recover the group system")
	}
	_, errs := t.ask(ctx, survivors, takeover.Request{Step: takeover.Recover, Matter: m, Survivors: survivors})
	wait, cancel := context.WithTimeout(ctx, 2*t.cfg.Tick)
	defer cancel()
	if t.catalogue.await(wait, func(v *view.View) bool { return v.ByName[service.SystemGroup].Incarnation != m.Incarnation }) {
		return nil
	}
	for id, err := range errs {
		return engine.ErrNoQuorum.Because("the group system waits for node %s (%s): start it, or if it is gone for good, "+
			"see 'diarchy group recover --help'", t.views.Get().NodeName(id), err)
	}
	return engine.ErrNoQuorum.Because("the recovered group system has no leader yet")
}

// record is stage 3. It plans by the catalogue of the system group's leader, which has all that any node of this side knew.
func (t *takingOver) record(ctx context.Context, was plan.Sides) error {
	if !t.catalogue.renew(ctx) {
		return engine.ErrNoQuorum.Because("the group system has its voters on this side, and no leader: see 'diarchy status'")
	}
	s := t.views.Get().State
	sides, err := plan.SidesOf(s, t.cfg.ID)
	if err != nil || sides.Lost != was.Lost {
		return err
	}
	answers := t.look(ctx, s, sides.Own)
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
	t.log.Warn("this side takes over", "out", s.ZonesOf(sides.Lost), "groups", len(c.Recoveries))
	_, err = t.catalogue.change(ctx, c)
	return err
}

// awaitGroups waits for stage 4.
func (t *takingOver) awaitGroups(ctx context.Context) (service.TakeOverReport, error) {
	pending := func(v *view.View) (names []string) {
		for _, g := range v.State.AllGroups() {
			if g.Survivors != nil {
				names = append(names, g.Name)
			}
		}
		return names
	}
	if !t.catalogue.await(ctx, func(v *view.View) bool { return pending(v) == nil }) {
		names := pending(t.views.Get())
		return service.TakeOverReport{}, engine.ErrMaybe.Because("the take-over has happened, and goes on by itself; "+
			"%d groups are not recovered yet, such as %s: see 'diarchy status'", len(names), strings.Join(names[:min(len(names), 3)], ", "))
	}
	isUnsure := func(g service.TakenGroup) bool { return g.OrLater && g.Outcome == service.GoesOn }
	for until := time.Now().Add(replayTicks * t.cfg.Tick); ; {
		rep := t.result(ctx, t.views.Get().State)
		if !slices.ContainsFunc(rep.Groups, isUnsure) || time.Now().After(until) || !notify.Sleep(ctx, t.cfg.Tick/4) {
			return rep, nil
		}
	}
}

// replayTicks is how long the report waits for machines that have yet to execute their recovered logs.
const replayTicks = 5

// result reports on a take-over that has happened. Until a group has executed its recovery, it keeps the last command that
// this call has seen before.
func (t *takingOver) result(ctx context.Context, s *catalogue.State) service.TakeOverReport {
	own := s.NodesOn(catalogue.Active)
	answers := t.look(ctx, s, own)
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

// ask sends a request to some nodes at once, and returns their answers and errors.
func (sc *successor) ask(ctx context.Context, nodes []engine.NodeID, q takeover.Request) ([]takeover.Record, map[engine.NodeID]error) {
	within := sc.cfg.CallTimeout
	if q.Step == takeover.Check {
		within *= 2 // the node waits for the other side that long
	}
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	answers, errs := make([]takeover.Record, len(nodes)), make([]error, len(nodes))
	var calls sync.WaitGroup
	for i, id := range nodes {
		calls.Go(func() { answers[i], errs[i] = sc.askOne(ctx, id, q) })
	}
	calls.Wait()
	var good []takeover.Record
	failed := map[engine.NodeID]error{}
	for i, id := range nodes {
		if errs[i] != nil {
			failed[id] = errs[i]
		} else {
			good = append(good, answers[i])
		}
	}
	return good, failed
}

func (sc *successor) askOne(ctx context.Context, id engine.NodeID, q takeover.Request) (r takeover.Record, err error) {
	if id == sc.cfg.ID {
		return sc.answer(ctx, q)
	}
	encoded, _ := json.Marshal(q) // no field can fail
	reply, err := others.Call(ctx, sc.others, id, (*peer.Peer).TakeOver, &peerpb.TakeOverStep{Request: encoded})
	if err == nil {
		err = json.Unmarshal(reply.Report, &r)
	}
	return r, err
}

// TakeOver implements peerpb.PeerServer.
func (s *peerService) TakeOver(ctx context.Context, step *peerpb.TakeOverStep) (*peerpb.ReportReply, error) {
	var q takeover.Request
	if err := json.Unmarshal(step.Request, &q); err != nil {
		return nil, peer.WireStatus(engine.ErrInvalid.Because("a step of a take-over cannot be read: %s", err))
	}
	reply, err := reportReply(s.successor.answer(ctx, q))
	return reply, peer.WireStatus(err)
}

// answer is this node's part in stages 1 and 2.
func (sc *successor) answer(ctx context.Context, q takeover.Request) (takeover.Record, error) {
	v := sc.views.Get()
	sides, err := plan.SidesOf(v.State, sc.cfg.ID)
	if err != nil || !matterOf(v, sides).Equal(q.Matter) {
		return takeover.Record{}, engine.ErrChangeInProgress.Because("node %s has another catalogue, so far: retry in a moment", sc.cfg.Name)
	}
	switch system := sc.replicas.get(sc.identity.systemID()); {
	case q.Step == takeover.Check:
		return takeover.Record{}, sc.checkSilent(ctx, v, sides.Voters)
	case q.Step == takeover.Promise, q.Step == takeover.Accept:
		return sc.acceptor.Answer(q)
	case q.Step == takeover.Recover && system != nil && slices.Contains(q.Survivors, sc.cfg.ID):
		system.recoverWith(q.Matter.Incarnation, service.SortedIDs(q.Survivors))
		return takeover.Record{}, system.failure()
	}
	return takeover.Record{}, engine.ErrInvalid.Because("node %s cannot take the step %q of a take-over", sc.cfg.Name, q.Step)
}

// checkSilent returns an error if one of the nodes answers. It does not trust gossip, and gives each the full time.
func (sc *successor) checkSilent(ctx context.Context, v *view.View, nodes []engine.NodeID) error {
	began := time.Now()
	asking, cancel := context.WithTimeout(ctx, sc.cfg.CallTimeout)
	defer cancel()
	answered := make(chan engine.NodeID, len(nodes))
	var calls sync.WaitGroup
	for _, id := range nodes {
		calls.Go(func() {
			if _, err := sc.others.AskStatus(asking, id, nil); err == nil {
				answered <- id
				cancel()
			}
		})
	}
	calls.Wait()
	select {
	case id := <-answered:
		return engine.ErrConflict.Because("node %s of the other side answers node %s, so that side is not lost: "+
			"use 'diarchy standby switch', or stop its nodes first", v.NodeName(id), sc.cfg.Name)
	default:
	}
	if ctx.Err() != nil {
		return fmt.Errorf("the other side had only %s to answer: %w", time.Since(began), engine.ErrDeadline)
	}
	return nil
}
