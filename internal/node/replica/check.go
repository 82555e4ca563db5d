package replica

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/diarchy/diarchy/internal/invariants"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// check panics if an invariant does not hold. The applier calls it after each batch, and before it waits for work. It does
// nothing unless a test or the simulated cluster has enabled it.
func (a *applier) check() {
	if !invariants.Enabled() || a.ctx.Err() != nil { // a replica that closes leaves its batch as it is
		return
	}
	if err := a.violation(); err != nil {
		panic(fmt.Sprintf("replica %s of group %s: %s (%s, at %d, published %d, number %d)",
			a.cfg.Self, a.cfg.Identity.Name, err, a.life().Phase(), a.at, a.progress.Position(), a.st.number))
	}
}

// violation returns the first invariant that does not hold, of the applier or of a part that it writes to.
func (a *applier) violation() error {
	err := cmp.Or(in("life", a.life().Check()), in("applier", a.verify()), in("queue", a.queue.Verify()), in("pending", a.pending.Verify()),
		in("tail", a.tail.Verify()), in("events", a.events.Verify()), in("calls", a.calls.Verify()))
	if err == nil && a.machine != nil { // otherwise the table may be half decoded
		err = cmp.Or(in("sessions", a.st.sessions.Verify()), in("keys", a.st.keys.Verify()), in("consumers", a.st.consumers.Verify()))
	}
	return err
}

func in(part string, violation error) error {
	if violation == nil {
		return nil
	}
	return fmt.Errorf("invariant of %s: %w", part, violation)
}

// verify tests the invariants listed on applier. Each message begins with the invariant's number.
func (a *applier) verify() error {
	l, halt := a.life(), a.life().Halt()
	switch {
	case a.machine == nil && l.IsServing():
		return errors.New("1: queries reach a machine that is closed")
	case l.IsSkipping() && a.crashes.skipping == nil:
		return errors.New("2: requests wait for a skip that is not under way")
	case l.Phase() == life.Halted && halt == nil, halt != nil && !a.crashes.guard.HaltedAt(halt.Position):
		return errors.New("3: the life and the guard disagree about the halt")
	case a.machine == nil:
		return nil
	}
	published, number, _, history := a.progress.Get()
	switch {
	case halt != nil && halt.Position <= a.at:
		return errors.New("3: the machine has passed its halt")
	case a.at > a.outputsAt || a.outputsAt > published:
		return errors.New("4: the positions are out of order")
	case a.at == published && (a.st.number != number || a.history != history):
		return errors.New("5: readers are told of another state than the machine's")
	case l.Phase() == life.Running && a.at < published:
		return errors.New("6: a machine runs that is behind what readers have seen")
	case a.st.digests.Quarantined(a.cfg.Self) && !l.IsQuarantined(), a.divergence.audit.Found != l.Replay():
		return errors.New("7: a finding has not reached the gate")
	case len(a.batch.entries)+len(a.batch.steps) > 0 || a.early.count > 0:
		return errors.New("8: something is left of the last batch")
	}
	return nil
}
