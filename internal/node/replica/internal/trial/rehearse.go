package trial

import (
	"context"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

const (
	rehearsedMax   = 1000
	differencesMax = 10
	// rehearsalMax limits the time, because an invariant may read the whole state after each command.
	rehearsalMax = 10 * time.Second
)

// rehearse lets both copies execute the recent commands, and compares their answers.
func (r *run) rehearse(ctx context.Context) {
	r.Progress.Enter("executing the recent commands on both versions")
	recent := r.Recent(rehearsedMax)
	limit := rehearsalMax
	if deadline, ok := ctx.Deadline(); ok { // the caller must still get the report
		limit = min(limit, time.Until(deadline)/2)
	}
	end := time.Now().Add(limit)
	for i, step := range sentAgain(recent, &r.state.Info) {
		what := script.ShownCommand(recent[i])
		result, err := r.next.Step(ctx, step)
		if !r.goesOn("after "+what, err) {
			return
		}
		old, err := r.old.Apply(ctx, step)
		if err == nil {
			err = script.Same("the new version", result, "the old one", old[0])
		} else {
			err = fmt.Errorf("for the old version, %w", err)
		}
		if r.rep.Commands++; err != nil {
			AddDifference(&r.rep, what, err)
		}
		if old == nil || time.Now().After(end) {
			return
		}
	}
}

// AddDifference counts a command whose results differ, and describes the first few.
func AddDifference(rep *service.TrialReport, what string, difference error) {
	if rep.Differing++; rep.Differing <= differencesMax {
		rep.Differences = append(rep.Differences, service.ValidText(fmt.Sprintf("%s: %v", what, difference)))
	}
}

// sentAgain returns commands as if new callers sent them after the given state, with the same pauses.
func sentAgain(recent []fsm.Entry, after *statefile.Info) (s script.Script) {
	for i, e := range recent {
		e.Index, e.Time, e.Quota = after.Number+1+uint64(i), after.Time+e.Time-recent[0].Time, after.Quota.Bytes
		s = append(s, script.Step{Kind: script.Command, Entry: e, Seed: after.Active.Seed})
	}
	return s.WithNewCallers()
}

// triedOutputBytes is how much of a step's outputs a trial looks at.
const triedOutputBytes = 64 << 20

// triedMachine is a machine in a trial, which gives it one step at a time. It keeps only the first outputs of each.
type triedMachine struct{ fsm.Machine }

func (m triedMachine) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) (err error) {
	var first []fsm.Output
	size := 0
	keep := func(_ int, out []fsm.Output) {
		for i := 0; i < len(out) && size < triedOutputBytes; i++ {
			first, size = append(first, out[i]), size+portion.OutputSize(&out[i])
		}
	}
	if s, ok := m.Machine.(portion.Streamer); ok {
		err = s.ApplyInPortions(ctx, b, results, func(int) error { return nil }, keep)
	} else {
		err = m.Machine.Apply(ctx, b, results)
	}
	keep(0, results[0].Out)
	results[0].Out = first
	return err
}
