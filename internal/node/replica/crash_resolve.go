package replica

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/deadlines"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// checkHalted returns an error if this replica leads and its state machine is halted, or if it stands aside. It is
// called before a command is proposed, so its error means that the command has not
// happened.
func (loop *leaderLoop) checkHalted() error {
	loop.wake()
	now := loop.life()
	if now.MustStandAside() {
		return cmp.Or(loop.consensus.mustLead(), error(life.ErrAskAnother))
	}
	h := now.Halt()
	if h == nil || loop.consensus.status().Role != engine.RoleLeader {
		return nil
	}
	v := loop.group.survey()
	if to, ok := v.betterLeader(h.PassedBy); ok {
		return engine.ErrMachineDown.Because("the leader's machine is halted at %s; node %s will lead instead", h.What(), loop.cfg.NameOf(to))
	}
	name, otherWay := loop.cfg.Identity.Name, ""
	if h.Restore {
		return engine.ErrHalted.Because("group %q executes nothing: its machine cannot load the backup of a restore; "+
			"see 'diarchy group status %[1]s'", name)
	}
	if h.NodeFault != "" {
		return engine.ErrHalted.Because("group %q executes nothing: its machine dies on %s, and blames the %s of node %s. "+
			"It goes on by itself once that is put right; see 'diarchy group status %[1]s'", name, h.What(), h.NodeFault, loop.cfg.NameOf(loop.cfg.Self))
	}
	if h.ByNewBuild {
		return engine.ErrHalted.Because("group %q executes nothing: a new build of its machine dies on %s of its past; see 'diarchy group status %s'", name, h.What(), name)
	}
	if h.TimedOut {
		return engine.ErrHalted.Because("group %q executes nothing: %s exceeds the state machine's time limit, batch_deadline; see 'diarchy group status %[1]s'", name, h.What())
	}
	if risk, mayPass := health.SkipRisk(&h.HaltedCommand, loop.cfg.named(v.members())); risk != "" && !mayPass {
		return engine.ErrHalted.Because("group %q executes nothing: its machine dies on %s. "+
			"A skip could lose an acknowledged write, because %s; see 'diarchy group status %[1]s'", name, h.What(), risk)
	}
	if !h.Tick && !loop.skipsCrashes() {
		otherWay = "; after 'diarchy group on-crash " + name + " skip' the group skips later commands that throw by itself"
	}
	return engine.ErrHalted.Because("group %q executes nothing: its machine dies on %s; see 'diarchy group status %s', then 'diarchy group resolve %s --at %d --skip' or '--upgrade NAME@VERSION'%s",
		name, h.What(), name, name, h.Number, otherWay)
}

// Resolve, called on the leader, decides about the command at which the group's state machine
// is halted: skip it, or execute it with another state machine. It returns when the decision is
// committed and this replica's state machine has passed the command. The caller should first
// let every replica try the other state machine ([Trial]). Errors: ErrNotLeader, ErrConflict
// and ErrMachineDown (nothing changed), ErrMaybe.
func (g *Group) Resolve(ctx context.Context, r service.Resolution) error {
	return Trial{Machine: r.Upgrade}.Resolve(ctx, g, r)
}

// Resolve is [Group.Resolve] with the options of the trial of r.Upgrade.
func (t Trial) Resolve(ctx context.Context, g *Group, r service.Resolution) error {
	release, err := g.holdRetries(ctx)
	if err != nil {
		return err
	}
	defer release()
	h, err := g.checkResolution(r)
	if err == nil && (r.Skip || h.Restore) { // another state machine refuses a restore that was not tried on it
		err = g.checkLoss(ctx, h, r)
	}
	if err != nil {
		return err
	}
	d := poison.Decision{Number: r.At, Tick: h.Tick, Restore: h.Restore && r.Skip, At: h.Position, Overrules: h.Tried}
	if !r.Skip {
		to, err := t.target(g.a.shared)
		if err != nil {
			return err
		}
		defer g.trials.ShowSwitch(to.Machine)()
		d.Machine, d.DropFields = to.Machine, to.DropFields
		if t.Seeded { // no new seed: the commands from the halt on may have been acknowledged
			d.Seed = g.a.handle.Seed()
		}
	}
	if _, err = g.proposer.controlUnchecked(ctx, d.Body()); err != nil {
		return err
	}
	// Until this replica's state machine has passed the command, the caller's next one could still be refused.
	if err := g.awaitChange(ctx, func() bool { return g.a.life().Halt() != h }); err != nil {
		return engine.ErrMaybe.Because("the decision is committed, but the machine has not got past the command yet: %v", err)
	}
	return nil
}

// CheckResolution returns the command at which the state machine is halted, or an error if the
// group cannot take the given decision about this command now.
func (g *Group) CheckResolution(r service.Resolution) (*halt, error) {
	h, err := g.checkResolution(r)
	return (*halt)(h), err
}

// halt is the name under which CheckResolution was released with a life.Halt.
type halt life.Halt

func (g *Group) checkResolution(r service.Resolution) (*life.Halt, error) {
	if r.Skip == (r.Upgrade != "") || len(r.Upgrade) > service.MachineBytesMax {
		return nil, engine.ErrInvalid.Because("say what to do about command %d: either skip it, or name the machine that executes it", r.At)
	}
	s := g.consensus.status()
	if s.Role != engine.RoleLeader {
		return nil, NotLeader(s)
	}
	h := g.a.life().Halt()
	switch name := g.cfg.Identity.Name; {
	case slices.Contains(*g.a.skipped.Load(), r.At):
		return nil, engine.ErrConflict.Because("group %q: command %d is skipped already", name, r.At)
	case h == nil:
		return nil, engine.ErrConflict.Because("group %q is not halted at any command: there is nothing to resolve", name)
	case h.Number != r.At:
		return nil, engine.ErrConflict.Because("group %q is halted at %s, not at %d", name, h.What(), r.At)
	case h.Restore && r.Skip && !g.a.allRead(level.SkipsRestores):
		return nil, engine.ErrUnsupported.Because("skipping a restore needs feature level %d: see 'diarchy upgrade status'; "+
			"nothing was changed", level.SkipsRestores)
	case h.Tried != 0 && r.Upgrade != "":
		return nil, engine.ErrConflict.Because("group %q: the machine chosen to execute %s dies on it too: it can only be skipped now", name, h.What())
	}
	for _, m := range s.Membership.Members {
		if p, ok := g.cfg.peer(m.ID); ok && m.ID != g.cfg.Self && h.PassedBy(p) {
			return nil, g.errExecuted(m.ID, h)
		}
	}
	return h, nil
}

func (g *Group) errExecuted(by engine.NodeID, h *life.Halt) error {
	return engine.ErrConflict.Because("node %s has executed %s: the group cannot decide on it; rebuild the replicas that are halted",
		g.cfg.NameOf(by), h.What())
}

// proofTimeout is how long a skip waits for members that have not come to the command yet.
const proofTimeout = 10 * time.Second

// checkLoss returns an error if a skip could take back what a client has been told, unless the operator accepts that.
func (g *Group) checkLoss(ctx context.Context, h *life.Halt, r service.Resolution) error {
	term, end := g.consensus.status().Term, time.Now().Add(deadlines.WithinHalf(ctx, proofTimeout))
	for {
		members := g.askMembers(ctx)
		if s := g.consensus.status(); s.Term != term { // another leader may have acknowledged it meanwhile
			return NotLeader(s)
		}
		for _, m := range members {
			if m.Node != g.cfg.Self && h.PassedBy(m) {
				return g.errExecuted(m.Node, h)
			}
		}
		risk, mayPass := health.SkipRisk(&h.HaltedCommand, members)
		switch {
		case risk == "":
			return nil
		case r.AcceptLoss:
			g.cfg.Logger.Warn("the operator accepts that a skip may lose an acknowledged write", "at", h.What(), "because", risk)
			return nil
		case !mayPass || time.Now().After(end) || !notify.Sleep(ctx, leadEvery):
			return engine.ErrConflict.Because("%s may have been acknowledged: %s. A skip would lose that write, and later commands could get "+
				"other results than their senders have. Bring every member back, or accept that with --skip --i-accept-loss; nothing was changed",
				h.What(), risk)
		}
	}
}

// askMembers returns what each member says now. What it has said before may be from before it executed a command.
func (g *Group) askMembers(ctx context.Context) []service.ReplicaStatus {
	ctx, cancel := context.WithTimeout(ctx, deadlines.WithinHalf(ctx, proofTimeout))
	defer cancel()
	members := g.consensus.status().Membership.Members
	all := make([]service.ReplicaStatus, len(members))
	var asking sync.WaitGroup
	for i, m := range members {
		asking.Go(func() {
			s, answers := g.askMember(ctx, m.ID)
			s.Node, s.Reachable = m.ID, answers
			all[i] = s
		})
	}
	asking.Wait()
	return g.cfg.named(all)
}

func (g *Group) askMember(ctx context.Context, id engine.NodeID) (_ service.ReplicaStatus, answers bool) {
	switch {
	case id == g.cfg.Self:
		s := g.Status()
		s.Applied = g.a.acknowledgedTo()
		return s, true
	case g.cfg.FreshPeerState != nil:
		return g.cfg.FreshPeerState(ctx, id)
	}
	return g.cfg.peer(id)
}

// named gives the members their nodes' names.
func (c *GroupConfig) named(members []service.ReplicaStatus) []service.ReplicaStatus {
	for i := range members {
		members[i].Name = c.NameOf(members[i].Node)
	}
	return members
}

// switchMachine switches to the state machine that the group has chosen for the next command. A
// replica that cannot switch does not execute the command. Its state machine stays down, and
// the replica tries again.
func (a *applier) switchMachine(d poison.Decision) error {
	defer a.queue.Notify() // notify again: switching may have consumed a wake-up that was meant for the method "run"
	next, err := a.upgrades.prepareDecided(d.Successor(), d.At)
	if err != nil {
		return err
	}
	if next.err != nil {
		a.upgrades.discard(next)
		return fmt.Errorf("the group has chosen machine %s to execute %s, but this replica cannot switch to it: %w", d.Machine, d.What(), next.err)
	}
	a.st.switchedAt = poison.AddRecent(a.st.switchedAt, uint64(d.At))
	a.activate(next, next.Dir, nil)
	return nil
}

// tryHalted tests whether the new state machine m can execute the command at which the group's
// state machine is halted. The trial has started m and loaded it with w, a copy of the group's
// state. There is nothing to test if the state machine is not halted at the command t.At.
func (t Trial) tryHalted(ctx context.Context, s *member, m fsm.Machine, can fsm.Capabilities, w *statefile.PayloadWriter) error {
	stop := s.life().Halt()
	if stop == nil || stop.Restore || stop.Number != t.At {
		return nil
	}
	entries, _, err := s.consensus.entries(stop.Position, 1)
	if err != nil {
		return fmt.Errorf("read %s: %w", stop.What(), err)
	}
	i := slices.IndexFunc(entries, func(e engine.Entry) bool { return e.Position == stop.Position })
	if i < 0 {
		return fmt.Errorf("%s cannot be read from the log now", stop.What())
	}
	var h codec.Header
	data, err := codec.DecodeEntry(entries[i].Data, &h)
	if err != nil {
		return err
	}
	next := w.Info.Number + 1
	if !stop.Tick {
		next = s.cfg.numberAfter(w.Info.Number, h.Time)
	}
	if next != t.At {
		return nil
	}
	b := fsm.Batch{Time: max(w.Info.Time, h.Time), Host: w.Host, Notices: stop.Notices}
	if can.Seeded {
		b.Seed = w.Info.Active.Seed
	}
	late := 0
	if kind, d := codec.ControlOf(&entries[i]); kind == codec.ControlTick {
		late = d.Tick()
		if s.level.Load() >= level.NewTickTimes {
			b.Time = newTickTime(w.Info.Time, &h)
		}
	}
	if b.Late = lateFor(can, int(s.level.Load()), late); len(b.Notices) > 0 {
		b.Time += noticeStep(int(s.level.Load()))
	}
	if !stop.Tick {
		b.Entries = []fsm.Entry{{Index: stop.Number, Time: b.Time, Data: data, Quota: w.Info.Quota.Bytes, Caller: stop.Caller}}
	}
	if err := portion.Call(ctx, m, b, make([]fsm.Result, 1)); err != nil {
		return fmt.Errorf("it dies on %s as well: %w", stop.What(), err)
	}
	return nil
}
