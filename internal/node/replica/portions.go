package replica

import (
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/portion"
)

// A short command can have a long result, and every replica makes it, also in a replay. This file
// keeps the results of a batch from being in memory all at once. See package portion.

// applyInPortions executes the applier's batch.
func (a *applier) applyInPortions(b fsm.Batch) error {
	if m, ok := a.machine.(portion.Streamer); ok {
		return a.stream(m, b, a.batch.results, func(n int, out []fsm.Output) {
			a.holdOutputs(out, service.EventPosition{Number: b.Entries[n].Index}, b.Entries[n].Time)
		})
	}
	// Each call would cost a transaction, or an exchange with a plugin that a wrapper hides.
	if a.opened.Capabilities.Durable || a.opened.Process != nil {
		return portion.Call(a.stepCtx, a.machine, b, a.batch.results)
	}
	return portion.Apply(a.stepCtx, a.machine, b, a.batch.results, a.st.limits.ResultBytes, a.deliver)
}

// applyTick executes the tick at a position, and passes its outputs on. It returns the machine's next deadline.
func (a *applier) applyTick(b fsm.Batch, at service.EventPosition) (due int64, err error) {
	var result [1]fsm.Result
	began := time.Now()
	a.handle.BeginCall(began, at.Tick)
	a.handle.NoteChange(at.Tick)
	a.recorder.Begin(at.Tick)
	defer a.recorder.End()
	if m, ok := a.machine.(portion.Streamer); ok {
		err = a.stream(m, b, result[:], func(_ int, out []fsm.Output) { a.holdOutputs(out, at, b.Time) })
	} else {
		err = portion.Call(a.stepCtx, a.machine, b, result[:])
	}
	a.snapshots.countWork(time.Since(began))
	if a.handle.EndCall(); err == nil {
		a.passOn(result[0].Out, at, b.Time)
	}
	return result[0].Due, err
}

// stream executes a batch on a plugin. The outputs of a step in which that dies are dropped.
func (a *applier) stream(m portion.Streamer, b fsm.Batch, results []fsm.Result, early portion.Early) error {
	err := m.ApplyInPortions(a.stepCtx, b, results, a.deliver, early)
	if err != nil {
		a.early = earlyOutputs{}
	}
	return err
}

// durableCommandsMax limits the batches of a durable machine that is not fsm.Brief. Each batch costs such
// a machine a sync, so portions as small as the others would make it many times slower.
const durableCommandsMax = 512

// weigh returns what a command adds to batch.weight. A durable machine stores a whole batch at once, so
// the applier must end the batch before the results can get large.
func (a *applier) weigh(command []byte) int {
	if a.opened.Process != nil {
		return 0 // its results arrive in portions
	}
	if m, ok := a.machine.(fsm.Brief); ok {
		return portion.Weight(m, command, a.st.limits.ResultBytes)
	}
	return portion.CallBytes / durableCommandsMax
}

// deliver finishes the first n commands while the machine still executes the batch.
//
// It does not publish their position, because a plugin may show a batch to queries only at its end. So
// a read that must see these commands waits for the end of the batch.
func (a *applier) deliver(n int) error {
	b := &a.batch
	steps := b.doneSteps
	for steps < len(b.steps) && b.steps[steps].result < n {
		steps++
	}
	b.took = time.Since(b.began)
	a.reviewResults(n)
	if n > 0 {
		a.departure.deliveredTo.Store(max(a.departure.deliveredTo.Load(), uint64(b.positions[n-1])))
	}
	a.finish(b.steps[b.doneSteps:steps], true)
	a.st.digests.Add(b.entries[b.doneResults:n], b.results[b.doneResults:n])
	b.doneResults, b.doneSteps = n, steps
	return nil
}
