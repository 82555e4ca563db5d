package replica

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// checkHalted returns an error if this replica leads and its machine is halted, or if it stands aside. It is
// called before a command is proposed, so its error means that the command has not
// happened.
func (g *Group) checkHalted() error {
	g.wakeLead()
	if g.StandsAside() {
		return cmp.Or(g.MustLead(), error(errAskAnother))
	}
	h := g.a.halted.Load()
	if h == nil {
		return nil
	}
	s := g.consensus.status()
	if s.Role != engine.RoleLeader {
		return nil
	}
	if to, ok := g.betterLeader(h.PassedBy); ok {
		return engine.ErrMachineDown.Because("the leader's machine is halted at %s; node %s will lead instead", h.What(), to)
	}
	name := g.cfg.Identity.Name
	return engine.ErrHalted.Because("group %q executes nothing: its machine dies on %s; see 'diarchy group status %s', then 'diarchy group resolve %s --at %d --skip' or '--upgrade NAME@VERSION'",
		name, h.What(), name, name, h.Number)
}

// Resolve, called on the leader, decides about the command at which the group's machine
// is halted: skip it, or execute it with another machine. It returns when the decision is
// committed and this replica's machine has passed the command. The caller should first
// let every replica try the other machine (TryMachine). Errors: ErrNotLeader, ErrConflict
// (nothing changed), ErrMaybe.
func (g *Group) Resolve(ctx context.Context, r service.Resolution) error {
	h, err := g.CheckResolution(r)
	if err != nil {
		return err
	}
	_, err = g.controlUnchecked(ctx, decision{number: r.At, tick: h.Tick, at: h.Position, overrules: h.Tried, machine: r.Upgrade}.body())
	if err != nil {
		return err
	}
	return g.awaitRelease(ctx, h)
}

// awaitRelease waits until this replica's machine has passed the command. Otherwise the
// caller's next command could still be refused.
func (g *Group) awaitRelease(ctx context.Context, h *halt) error {
	for {
		changed := g.changes.Wait()
		if g.a.halted.Load() != h {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return engine.ErrMaybe.Because("the decision is committed, but the machine has not got past the command yet: %v", ctx.Err())
		}
	}
}

// CheckResolution returns the command at which the machine is halted, or an error if the
// group cannot take the given decision about this command now.
func (g *Group) CheckResolution(r service.Resolution) (*halt, error) {
	if r.Skip == (r.Upgrade != "") || len(r.Upgrade) > service.MachineBytesMax {
		return nil, engine.ErrInvalid.Because("say what to do about command %d: either skip it, or name the machine that executes it", r.At)
	}
	s := g.consensus.status()
	if s.Role != engine.RoleLeader {
		return nil, NotLeader(s)
	}
	h := g.a.halted.Load()
	switch name := g.cfg.Identity.Name; {
	case slices.Contains(*g.a.skipped.Load(), r.At):
		return nil, engine.ErrConflict.Because("group %q: command %d is skipped already", name, r.At)
	case h == nil:
		return nil, engine.ErrConflict.Because("group %q is not halted at any command: there is nothing to resolve", name)
	case h.Number != r.At:
		return nil, engine.ErrConflict.Because("group %q is halted at %s, not at %d", name, h.What(), r.At)
	case h.Tried != 0 && r.Upgrade != "":
		return nil, engine.ErrConflict.Because("group %q: the machine chosen to execute %s dies on it too: it can only be skipped now", name, h.What())
	}
	if who := g.executedBy(s, h); who != "" {
		return nil, engine.ErrConflict.Because("node %s has executed %s: the group cannot decide on it; rebuild the replicas that are halted", who, h.What())
	}
	return h, nil
}

// switchMachine switches to the machine that the group has chosen for the next command. A
// replica that cannot switch does not execute the command. Its machine stays down, and
// the replica tries again.
func (a *applier) switchMachine(d decision) error {
	defer a.ring.notify() // notify again: switching may have consumed a wake-up that was meant for the method "run"
	next, err := a.prepareSuccessor(activeMachine{d.machine, d.at}, false)
	if err != nil {
		return err
	}
	if _, err := a.awaitUpgradeOutcome(nil, pendingUpgrade{UpgradeStatus: service.UpgradeStatus{At: d.at, Machine: d.machine}}, next, outcomeCommit); err != nil {
		a.discardSuccessor(next)
		return err
	}
	if next.err != nil {
		a.discardSuccessor(next)
		return fmt.Errorf("the group has chosen machine %s to execute %s, but this replica cannot switch to it: %w", d.machine, d.what(), next.err)
	}
	a.st.switchedAt = addRecent(a.st.switchedAt, uint64(d.at))
	a.activate(next)
	return nil
}

// tryHalted tests whether the new machine m can execute the command at which the group's
// machine is halted. A Trial has started m and loaded it with w, a copy of the group's
// state. There is nothing to test if the machine is not halted at the command with number at.
func (g *Group) tryHalted(ctx context.Context, m fsm.Machine, w *payloadWriter, at uint64) error {
	stop := g.a.halted.Load()
	if stop == nil || stop.Number != at || w.info.number+1 != at {
		return nil
	}
	entries, _, err := g.consensus.entries(stop.Position, 1)
	if err != nil {
		return fmt.Errorf("read %s: %w", stop.What(), err)
	}
	i := slices.IndexFunc(entries, func(e engine.Entry) bool { return e.Position == stop.Position })
	if i < 0 {
		return fmt.Errorf("%s cannot be read from the log now", stop.What())
	}
	var h header
	data, err := decodeEntry(entries[i].Data, &h)
	if err != nil {
		return err
	}
	b := fsm.Batch{Time: max(w.info.time, h.time), Host: w.host, Notices: stop.Notices}
	if len(b.Notices) > 0 {
		b.Time++ // see the method "tell"
	}
	if !stop.Tick {
		b.Entries = []fsm.Entry{{Index: stop.Number, Time: b.Time, Data: data, Quota: w.info.quota.bytes, Caller: stop.Caller}}
	}
	if err := m.Apply(ctx, b, make([]fsm.Result, 1)); err != nil {
		return fmt.Errorf("it dies on %s as well: %w", stop.What(), err)
	}
	return nil
}

// executedBy returns another member whose machine has executed the command at which this
// replica's machine is halted. It returns "" if there is none.
func (g *Group) executedBy(s engine.Status, h *halt) engine.NodeID {
	if g.cfg.PeerState == nil {
		return ""
	}
	for _, m := range s.Membership.Members {
		if p, ok := g.cfg.PeerState(m.ID); ok && m.ID != g.cfg.Self && h.PassedBy(p) {
			return m.ID
		}
	}
	return ""
}
