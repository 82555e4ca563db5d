package replica

import (
	"bytes"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/calls"
	"github.com/diarchy/diarchy/internal/node/replica/internal/events"
)

// earlyOutputs is what the applier keeps of the outputs of a command or tick that a plugin still executes. Any
// number of timers can fire in one step, so it keeps only what the ring of events and the waiting calls can use.
// No client may see any of it before the step has ended: the machine can still die, and the step be skipped.
//
// The zero value has no outputs. Invariants:
//   - The digests have all "count" outputs.
//   - "events" has the step's events after the one with the Count "lost", in order.
//   - "answers" has at most one answer for each call, and "answered" has a key for each of these.
type earlyOutputs struct {
	count uint32

	events     []earlyEvent
	eventBytes int
	lost       uint32 // 0 if no event was dropped

	answers     []earlyAnswer
	answered    map[uint64]bool
	answerBytes int
}

type earlyEvent struct {
	fsm.Output
	count uint32
}

type earlyAnswer struct {
	call uint64
	end  calls.End
}

// earlyAnswerBytes bounds the answers of one step. Further calls end as unknown, as they soon would in the table,
// which keeps calls.KeptBytes.
const earlyAnswerBytes = 4 * calls.KeptBytes

// addEvent drops the oldest events if they have more than the given size.
func (e *earlyOutputs) addEvent(o fsm.Output, bytesMax int) {
	o.Data = bytes.Clone(o.Data)
	e.events = append(e.events, earlyEvent{o, e.count})
	for e.eventBytes += events.Size(&o); e.eventBytes > bytesMax && len(e.events) > 1; {
		e.lost, e.eventBytes = e.events[0].count, e.eventBytes-events.Size(&e.events[0].Output)
		e.events[0], e.events = earlyEvent{}, e.events[1:]
	}
}

// addAnswer keeps the first answer to a call.
func (e *earlyOutputs) addAnswer(call uint64, end calls.End) {
	if e.answered[call] {
		return
	}
	if e.answered == nil {
		e.answered = map[uint64]bool{}
	}
	if size := len(end.Value) + len(end.Err); e.answerBytes+size > earlyAnswerBytes {
		end.How, end.Value, end.Err = service.Unknown, nil, ""
	} else {
		end.Value, e.answerBytes = bytes.Clone(end.Value), e.answerBytes+size
	}
	e.answers, e.answered[call] = append(e.answers, earlyAnswer{call, end}), true
}

// holdOutputs takes the next outputs of the command or tick at a position.
func (a *applier) holdOutputs(out []fsm.Output, at service.EventPosition, groupTime int64) {
	for i := range out {
		a.early.count++
		at.Count = a.early.count
		switch o, counts := a.admitOutput(&out[i], at, groupTime); {
		case !counts:
		case o.Call == 0:
			a.early.addEvent(o, a.cfg.Queues.TailBytes)
		case o.Call == at.Number || a.calls.IsOpen(o.Call): // a command becomes a call only with its result
			a.early.addAnswer(o.Call, answerAt(&o, at, groupTime))
		}
	}
}

// releaseOutputs passes on what was held, now that its command or tick has ended.
func (a *applier) releaseOutputs(at service.EventPosition, groupTime int64) {
	held := a.early
	a.early = earlyOutputs{}
	if at.Count = held.lost; held.lost != 0 {
		a.events.SkipTo(at)
	}
	for i := range held.events {
		at.Count = held.events[i].count
		a.emit(&held.events[i].Output, at, groupTime)
	}
	for _, answer := range held.answers {
		a.calls.Answer(answer.call, answer.end)
	}
}
