package replica

import (
	"fmt"
	"sort"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/machine/outcome"
	"github.com/diarchy/diarchy/internal/node/replica/internal/calls"
)

// This file passes on what a machine says besides its answers: events go to the ring (events.go) and the consumers, and
// calls and their answers to the table of calls (calls.go).

// reviewResults handles those of the batch's first n results that were not delivered.
func (a *applier) reviewResults(n int) {
	b := &a.batch
	stores := a.storesEvents() && n > 0 && b.positions[0] > a.machineStoredTo
	for i := b.doneResults; i < n; i++ {
		if r := &b.results[i]; r.Err != "" || len(r.Out) > 0 || len(r.Value) > a.st.limits.ResultBytes {
			a.reviewResult(i)
		}
		if stores {
			a.stored.AddEvents(b.positions[i], b.entries[i].Time)
		}
	}
	if stores {
		a.snapshots.schedule.AddBytes(a.stored.FlushEvents())
	}
	if a.recorder.IsOn() {
		a.recordResults(n)
	}
}

func (a *applier) reviewResult(i int) {
	e, r := &a.batch.entries[i], &a.batch.results[i]
	if r.Err == fsm.Later {
		a.beginCall(i)
	}
	if r.Err != fsm.Later || a.st.level < level.Callers { // a call's text must pass whatever the limit is
		a.limitResult(r)
	}
	a.passOn(r.Out, service.EventPosition{Number: e.Index}, e.Time)
}

// beginCall registers the batch's i-th command as a call, or replaces its result by an error.
func (a *applier) beginCall(i int) {
	b := &a.batch
	switch r := &b.results[i]; {
	case a.st.level < level.Callers: // old logs must replay to the same result
	case !a.opened.Capabilities.Callers:
		r.Err = outcome.LaterWithoutCallers
	case b.entries[i].Caller.ID == 0:
		r.Err = outcome.LaterWithoutSession
	default:
		// A replay does not repeat the ends of calls, so it must not bring back one that the table has dropped.
		if b.entries[i].Index > a.outputsNumber {
			own := sort.Search(len(b.steps), func(k int) bool { return b.steps[k].result > i }) - 1
			a.calls.Begin(b.entries[i].Index, b.entries[i].Time, b.steps[own].session)
		}
		r.Value = nil
	}
}

// passOn handles the outputs in the result of the command or tick at a position, after those that came early.
func (a *applier) passOn(out []fsm.Output, at service.EventPosition, groupTime int64) {
	if at.History, at.Count = a.history, a.early.count; at.Count > 0 {
		a.releaseOutputs(at, groupTime)
	}
	for i := range out {
		at.Count++
		switch o, counts := a.admitOutput(&out[i], at, groupTime); {
		case !counts:
		case o.Call == 0:
			a.emit(&o, at, groupTime)
		default:
			a.calls.Answer(o.Call, answerAt(&o, at, groupTime))
		}
	}
}

// admitOutput limits an output and adds it to the digests and the backlogs. It reports whether the machine has the capability for it.
func (a *applier) admitOutput(made *fsm.Output, at service.EventPosition, groupTime int64) (o fsm.Output, counts bool) {
	if o = limitOutput(*made, a.st.limits.ResultBytes); a.st.level >= level.Callers {
		a.st.digests.AddOutput(at, &o)
	}
	switch can := &a.opened.Capabilities; {
	case o.Call != 0 && !can.Callers:
		a.lacks("Callers", "answers a call")
	case o.Call == 0 && !can.Events:
		a.lacks("Events", "emits an event")
	default:
		counts = true
	}
	if counts && o.Call == 0 && a.st.consumers.Len() > 0 {
		a.stored.AddEvent(&a.st.consumers, a.st.momentAt(at.Number, groupTime), &o)
		if !a.storesEvents() {
			a.stored.DropEvents()
		}
	}
	if o.Call != 0 && isLostAnswer(o.Err) && !a.toldOf["lost answer"] {
		a.toldOf["lost answer"] = true
		a.log.Warn("a deferred result is lost, and its caller gets result_gone; further ones are not logged", "command", o.Call, "err", o.Err)
	}
	return o, counts
}

func (a *applier) emit(o *fsm.Output, at service.EventPosition, groupTime int64) {
	a.events.Add(at, groupTime, o)
	a.st.newestEvent = at
}

func answerAt(o *fsm.Output, at service.EventPosition, groupTime int64) calls.End {
	return calls.End{How: service.Answered, After: at.Number, Time: groupTime, Value: o.Data, Err: o.Err}
}

// limitOutput replaces data that is too long by an error, the same on every replica.
func limitOutput(o fsm.Output, resultBytes int) fsm.Output {
	if o.Topic = o.Topic[:min(len(o.Topic), fsm.TopicBytesMax)]; o.Call == 0 {
		o.Err = ""
	}
	if len(o.Data)+len(o.Err) > resultBytes {
		o.Data, o.Err = nil, fmt.Sprintf(outcome.AnswerTooLarge, resultBytes)
	}
	return o
}

// noteCapabilities is called for each new machine.
func (a *applier) noteCapabilities() {
	a.listenToMachine()
	a.stepCtx = fsm.WithProgress(a.ctx, a.handle.AddFired)
	a.toldOf, a.storedCalls = map[string]bool{}, storedCallsOf(&a.opened)
	a.emits.Store(a.opened.Capabilities.Events)
	a.machineTimers.reset(a.opened.Capabilities)
}

// noteDue records the deadline in the last result of a batch, which had the given time.
func (a *applier) noteDue(at, now int64) {
	switch {
	case a.opened.Capabilities.Ticks:
		var failing fsm.FailingTimers
		if a.opened.FailingTimers != nil {
			failing = a.opened.FailingTimers()
		}
		a.machineTimers.trouble.note(at, now, failing)
		a.machineTimers.due.set(at)
	case at != 0:
		a.lacks("Ticks", "sets a deadline")
	}
}

// lacks logs, once for each machine, that it does something without the capability.
func (a *applier) lacks(capability, does string) {
	if !a.toldOf[capability] {
		a.toldOf[capability] = true
		a.log.Warn("the machine " + does + ", which has no effect: its Open must return Capabilities." + capability)
	}
}

func (a *applier) skipEvents() {
	a.st.newestEvent.History = a.history
	a.events.SkipTo(a.st.newestEvent)
}

func (a *applier) endNow(how service.CallEnding) calls.End {
	return calls.End{How: how, After: a.st.number, Time: a.st.time}
}
