package fsmtest

import (
	"context"
	"fmt"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// checkQuota gives each command to two machines. The first gets a quota that allows no growth, and gets
// the command again without a quota if it has refused it. The second never has a quota.
func checkQuota(r *rig) error {
	two, err := r.startMany(2)
	if err != nil {
		return err
	}
	tight, free := two[0], two[1]
	if tight.opened.Size == nil {
		return notApplicable("the machine does not count its size")
	}
	entries := r.load()
	r.callersWithoutNotices(tight, entries)
	for _, e := range entries {
		// Each command takes two numbers: one for the try that may be refused.
		if e.Index *= 2; e.Caller.ID != 0 {
			e.Caller.ID = 2*e.Caller.ID - 1
		}
		if err := fireTimers(e.Time, tight, free); err != nil {
			return err
		}
		if err := tryWithoutRoom(tight, free, e); err != nil {
			return fmt.Errorf("command %s: %w", script.Shown(e.Data), err)
		}
	}
	if err := r.compareStates(tight, free); err != nil {
		return fmt.Errorf("a machine that has refused commands because of its quota, and one that never got them: %w", err)
	}
	return checkRestoredSize(r, free)
}

// fireTimers keeps timers out of a refused try. They draw from the ids and random numbers of the step in which they fire.
func fireTimers(now int64, subjects ...*subject) error {
	for _, s := range subjects {
		if !s.opened.Capabilities.Ticks {
			continue
		}
		if _, err := s.applyBatch(fsm.Batch{Time: now}); err != nil {
			return err
		}
	}
	return nil
}

func tryWithoutRoom(tight, free *subject, e fsm.Entry) error {
	before, err := tight.size()
	if err != nil {
		return err
	}
	try := e
	try.Index, try.Quota = e.Index-1, 1
	got, err := tight.apply([]fsm.Entry{try})
	if err != nil {
		return err
	}
	after, err := tight.size()
	if err != nil {
		return err
	}
	if after > max(before, try.Quota) {
		return fmt.Errorf("with a quota of %d, it has grown the state from %d to %d bytes", try.Quota, before, after)
	}
	refused := fsm.IsOverQuota(got[0].err)
	if !refused {
		e.Index = try.Index
	} else if got, err = tight.apply([]fsm.Entry{e}); err != nil {
		return err
	}
	want, err := free.apply([]fsm.Entry{e})
	if err != nil {
		return err
	}
	if refused { // a refusal may have outputs of its own
		got[0].out = want[0].out
	}
	if err := same(got[0], want[0], false); err != nil {
		return fmt.Errorf("a quota has changed its result, and not to the error of Entry.CheckQuota: %w", err)
	}
	grown, err := sameSize(tight, free)
	if err == nil && refused && grown <= after {
		return fmt.Errorf("it was refused because of the quota, but does not grow the state of %d bytes", after)
	}
	return err
}

func checkRestoredSize(r *rig, from *subject) error {
	snapshot, err := from.snapshot()
	if err != nil || snapshot == nil {
		return err
	}
	restored, err := r.start()
	if err != nil {
		return err
	}
	if err := restored.restore(snapshot, from, from.index, from.time); err != nil {
		return err
	}
	if _, err := sameSize(from, restored); err != nil {
		return fmt.Errorf("after Restore: %w", err)
	}
	return nil
}

func (s *subject) size() (bytes int64, err error) {
	err = s.call("Size", func(context.Context) error { bytes = s.opened.Size(); return nil })
	return bytes, err
}

// sameSize returns the size of two machines that have the same state.
func sameSize(a, b *subject) (int64, error) {
	one, err := a.size()
	if err != nil {
		return 0, err
	}
	other, err := b.size()
	if err == nil && (one != other || one < 0) {
		err = fmt.Errorf("two machines that have executed the same commands have the sizes %d and %d", one, other)
	}
	return one, err
}
