package replica

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/invariants"
)

// check panics if an invariant does not hold. The applier calls it after each batch, and before it waits for work. It does
// nothing unless a test or the simulated cluster has enabled it.
func (a *applier) check() {
	if !invariants.Enabled() || a.ctx.Err() != nil { // a replica that closes leaves its batch as it is
		return
	}
	if err := a.violation(); err != nil {
		panic(fmt.Sprintf("replica %s of group %s: %s (%s, at %d, published %d, number %d)",
			a.cfg.Self, a.cfg.Identity.Name, err, a.life().Phase(), a.at, a.progress.position(), a.st.number))
	}
}

// violation returns the first invariant that does not hold, of the applier or of a part that it writes to.
func (a *applier) violation() error {
	err := cmp.Or(in("life", a.life().Check()), in("applier", a.verify()), in("ring", a.ring.verify()), in("pending", a.pending.verify()),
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
	case l.IsSkipping() && a.skips.now == nil:
		return errors.New("2: requests wait for a skip that is not under way")
	case l.Phase() == life.Halted && halt == nil, halt != nil && !a.poison.HaltedAt(halt.Position):
		return errors.New("3: the life and the guard disagree about the halt")
	case a.machine == nil:
		return nil
	}
	published, number, _, history := a.progress.get()
	switch {
	case halt != nil && halt.Position <= a.at:
		return errors.New("3: the machine has passed its halt")
	case a.at > a.outputsAt || a.outputsAt > published:
		return errors.New("4: the positions are out of order")
	case a.at == published && (a.st.number != number || a.history != history):
		return errors.New("5: readers are told of another state than the machine's")
	case l.Phase() == life.Running && a.at < published:
		return errors.New("6: a machine runs that is behind what readers have seen")
	case a.st.digests.Quarantined(a.cfg.Self) && !l.IsQuarantined(), a.audit.Found != l.Replay():
		return errors.New("7: a finding has not reached the gate")
	case len(a.batch.entries)+len(a.batch.steps) > 0 || a.early.count > 0:
		return errors.New("8: something is left of the last batch")
	}
	return nil
}

// verify tests the invariants listed on ring.
func (r *ring) verify() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	var last engine.Position
	bytes := 0
	for i := range r.entries {
		e := &r.entries[i]
		if e.Position <= last || e.Position > r.through {
			return errors.New("an entry is out of order, or not committed")
		}
		last, bytes = e.Position, bytes+len(e.Data)+service.EntryOverhead
	}
	if bytes != r.bytes || bytes > r.max {
		return errors.New("the bytes are miscounted, or over the limit")
	}
	return nil
}

// verify tests the invariants listed on pending.
func (p *pending) verify() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	count, bytes := 0, 0
	for i := range p.slots {
		w := &p.slots[i]
		if w.ref == 0 {
			continue
		}
		if p.slot(w.ref) != w || w.ref > p.last {
			return errors.New("a waiter is not in the slot of its ref")
		}
		count, bytes = count+1, bytes+w.bytes
	}
	if count != p.count || bytes != p.bytes {
		return errors.New("the waiters are miscounted")
	}
	return nil
}
