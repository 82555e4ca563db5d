package script

import (
	"errors"
	"fmt"

	"github.com/diarchy/diarchy/fsm"
)

// A Ledger follows the calls of one machine, and finds results that a host could not pass on.
type Ledger struct {
	has      fsm.Capabilities
	answered map[uint64]bool // has a key for each command that has returned fsm.Later
	unseen   uint64          // the commands up to this number are in a first state, so any may be waiting
}

// NewLedger returns the ledger of a machine without calls.
func NewLedger(has fsm.Capabilities) *Ledger { return &Ledger{has: has, answered: map[uint64]bool{}} }

// Add takes the results of a batch, and describes the first mistake in them.
func (l *Ledger) Add(b fsm.Batch, results []fsm.Result) error {
	if len(b.Entries) == 0 {
		if err := l.addOutputs(results[0].Out); err != nil {
			return fmt.Errorf("%s: %w", ShownTick(b.Notices), err)
		}
	}
	for i, e := range b.Entries {
		if err := l.addResult(e, results[i]); err != nil {
			return fmt.Errorf("%s: %w", ShownCommand(e), err)
		}
	}
	return nil
}

func (l *Ledger) addResult(e fsm.Entry, r fsm.Result) error {
	switch {
	case r.Err == fsm.ErrNoCaller.Error() && !l.has.Callers:
		return errors.New("it needs a caller, but the machine gets none: its Open must return Capabilities.Callers")
	case r.Err != fsm.Later:
	case !l.has.Callers:
		return errors.New("it is to be answered later, but no client can wait for that: the machine's Open must return Capabilities.Callers")
	case e.Caller.ID == 0:
		return errors.New("it is to be answered later, but has no caller who could wait: if Entry.Caller.ID is 0, answer at once or refuse with fsm.ErrNoCaller")
	default:
		l.answered[e.Index] = false
	}
	return l.addOutputs(r.Out)
}

func (l *Ledger) addOutputs(out []fsm.Output) error {
	for _, o := range out {
		answered, called := l.answered[o.Call]
		switch {
		case o.Call == 0 && !l.has.Events:
			return fmt.Errorf("it emits an event of topic %q, which no client would get: the machine's Open must return Capabilities.Events", o.Topic)
		case o.Call == 0:
		case !l.has.Callers:
			return fmt.Errorf("it answers command %d, but no client can wait for that: the machine's Open must return Capabilities.Callers", o.Call)
		case !called && o.Call > l.unseen:
			return fmt.Errorf("it answers command %d, which has not returned fsm.Later: an answer names the Entry.Index of a waiting command", o.Call)
		case answered:
			return fmt.Errorf("it answers command %d a second time: forget a call when you answer it", o.Call)
		default:
			l.answered[o.Call] = true
		}
	}
	return nil
}
