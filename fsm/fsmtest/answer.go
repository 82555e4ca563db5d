package fsmtest

import (
	"fmt"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// An answer is a copy of the result of a command or tick, or of a query's answer.
type answer struct {
	value []byte
	err   string
	due   int64
	out   []fsm.Output

	// The other fields tell what the crowd has added to a command.
	caller  fsm.Caller
	notices []fsm.Notice // of the tick just before the command
	noticed []fsm.Output // the outputs of that tick
}

func (a answer) result() fsm.Result {
	return fsm.Result{Value: a.value, Err: a.err, Due: a.due, Out: a.out}
}

func copied(results []fsm.Result) []answer {
	all := make([]answer, len(results))
	for i, r := range script.Copied(results) {
		all[i] = answer{value: r.Value, err: r.Err, due: r.Due, out: r.Out}
	}
	return all
}

// SameResults compares the results of two machines for the same commands, or for a tick if there are
// none. It ignores Due, which depends on the batches. For commands, its error wraps a *Divergence.
func SameResults(entries []fsm.Entry, a, b []fsm.Result) error {
	if len(entries) == 0 && len(a) > 0 && len(b) > 0 {
		if err := sameOutputs(a[0].Out, b[0].Out); err != nil {
			return fmt.Errorf("a tick: %w", err)
		}
	}
	one := copied(a)
	for i, e := range entries {
		one[i].caller = e.Caller
	}
	return sameAnswers(entries, one, copied(b), nil)
}

// sameAnswers compares results of the same commands. It compares Due only for the
// entries at which both machines ended a batch: the function "due" returns true for
// their indexes.
func sameAnswers(entries []fsm.Entry, a, b []answer, due func(i int) bool) error {
	for i, e := range entries {
		e.Caller = a[i].caller
		if err := sameOutputs(a[i].noticed, b[i].noticed); err != nil {
			err = fmt.Errorf("just before it, at %s: %w", script.ShownTick(a[i].notices), err)
			return &Divergence{Entry: e, One: fsm.Result{Out: a[i].noticed}, Other: fsm.Result{Out: b[i].noticed}, err: err}
		}
		if err := same(a[i], b[i], due != nil && due(i)); err != nil {
			return &Divergence{Entry: e, One: a[i].result(), Other: b[i].result(), err: err}
		}
	}
	return nil
}

func same(a, b answer, due bool) error {
	err := script.Same("one", a.result(), "the other", b.result())
	if err == nil && due && a.due != b.due {
		return fmt.Errorf("one machine is due at %d, the other at %d", a.due, b.due)
	}
	return err
}

// sameTick compares the results of a tick, of which the host reads only Out and Due.
func sameTick(a, b answer) error {
	return same(answer{due: a.due, out: a.out}, answer{due: b.due, out: b.out}, true)
}

func sameOutputs(a, b []fsm.Output) error { return same(answer{out: a}, answer{out: b}, false) }
