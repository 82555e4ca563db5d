package replica

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/machine/outcome"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/pending"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
)

// batch is the applier's working memory for one call of Apply, reused for the next.
type batch struct {
	entries []fsm.Entry
	results []fsm.Result
	steps   []step
	// positions has the position of each of the entries.
	positions []engine.Position
	// keys has the idempotency keys of the entries.
	keys map[codec.KeyID]bool
	// keyUses is the memory for step.key.
	keyUses []keyUse
	// skipText is the answer of the steps with the verdict sessions.Skipped.
	skipText string
	// weight is how large the results of the entries can get. It is counted only for a durable machine
	// (see weigh).
	weight int
	// unexecuted is the size of the entries with retries and refused commands.
	unexecuted int
	// The first doneResults results and doneSteps steps were finished before the batch ended (see deliver).
	doneResults, doneSteps int
	// began is the time when the machine got the batch. The field "took" is how long the
	// machine needed.
	began time.Time
	took  time.Duration
}

// step is what remains to be done for a command after the machine has executed the batch.
// Only commands with a session, a key or a local caller have a step.
type step struct {
	ref     uint64         // identifies the waiting caller; 0 if the command was proposed elsewhere
	waiter  pending.Waiter // the caller; zero if the caller has given up
	session *sessions.Session
	seq     uint64
	number  uint64
	verdict sessions.Verdict
	result  int // index into batch.results, if the command is executed
	err     error
	key     *keyUse // nil without a key, or if the session has refused the command
}

func (b *batch) addKey(id codec.KeyID) {
	if b.keys == nil {
		b.keys = map[codec.KeyID]bool{}
	}
	b.keys[id] = true
}

// isFullFor reports whether a command must begin another batch.
func (b *batch) isFullFor(h *codec.Header) bool {
	return b.weight >= portion.CallBytes || h.HasKey() && b.keys[h.Key.ID]
}

// keysClearedMax bounds the map that is reused, because clearing it costs as much as its largest batch.
const keysClearedMax = 512

func (b *batch) reset() {
	clear(b.entries)
	clear(b.results)
	clear(b.steps)
	clear(b.keyUses)
	if len(b.keys) > keysClearedMax {
		b.keys = nil
	}
	clear(b.keys)
	b.keyUses = b.keyUses[:0]
	b.entries, b.results, b.steps, b.positions = b.entries[:0], b.results[:0], b.steps[:0], b.positions[:0]
	b.began, b.took, b.weight, b.unexecuted, b.doneResults, b.doneSteps = time.Time{}, 0, 0, 0, 0, 0
}

// applyBatch executes committed entries as one batch. It splits the batch only at control
// entries, at portion.CallBytes, before a key that it has, at an outage, after the last command that a durable machine
// has already stored, and around commands that may crash the machine (see admitSuspect). Afterwards a.at >= to. After
// an error the machine must be reloaded.
func (a *applier) applyBatch(entries []engine.Entry, to engine.Position) error {
	defer a.feedApplied(a.at, entries)
	var h codec.Header
	for i := range entries {
		e := &entries[i]
		if e.Position <= a.at {
			continue
		}
		before := a.at
		if i > 0 {
			before = max(before, entries[i-1].Position)
		}
		data, err := codec.DecodeEntry(e.Data, &h)
		if err != nil || e.Kind == engine.KindControl || a.batch.isFullFor(&h) || a.st.keys.IsOutage(a.st.time, h.Time) ||
			before <= a.machineStoredTo && e.Position > a.machineStoredTo {
			// A durable machine has stored the commands up to machineStoredTo: these
			// commands must not share a batch with new commands.
			if err := a.flush(before); err != nil {
				return err
			}
		}
		switch {
		case err != nil:
			return unknownEntry(e.Position, err)
		case e.Kind == engine.KindControl:
			if err := a.applyControl(&h, data, e.Position); err != nil {
				return err
			}
		case e.Position <= a.crashes.guard.Until():
			if err := a.admitSuspect(&h, data, before, e.Position); err != nil {
				return err
			}
		default:
			a.admit(&h, data, e.Position)
		}
		a.snapshots.schedule.Add(len(e.Data))
	}
	if err := a.flush(to); err != nil {
		return err
	}
	a.check()
	return nil
}

// unknownEntry returns the error that stops this replica's machine, but not its engine.
// The machine must not skip the entry: replicas of a newer version understand it, and
// would diverge from this replica.
func unknownEntry(at engine.Position, err error) error {
	return engine.ErrUnsupported.Because("the entry at position %d is not understood (%s): give this node the version that the others run", at, err)
}

// admit adds a command to the batch. For a retry or a refused command it adds only a step: the
// caller gets an answer, but the machine does not execute the command.
func (a *applier) admit(h *codec.Header, data []byte, at engine.Position) {
	a.st.advanceTime(h.Time)
	b, number := &a.batch, a.cfg.numberAfter(a.st.number, h.Time)
	local := h.Origin == a.origin && h.Ref != 0
	hasSession := h.Session.ID != (service.SessionID{})
	if local || hasSession || h.HasKey() {
		s := extend(&b.steps)
		s.number, s.seq, s.result = number, h.Session.Seq, len(b.entries)
		if local {
			s.ref = h.Ref
		}
		if h.HasKey() {
			a.admitKeyed(s, h)
		} else if hasSession {
			s.session, s.verdict, s.err = a.st.sessions.Admit(h.Session, number)
		}
		if s.verdict != sessions.Execute {
			b.unexecuted += len(data) + service.EntryOverhead
			return
		}
	}
	if a.cfg.jumpsAfter(a.st.number) {
		a.tail.BeginAt(number)
	}
	a.st.number, b.positions = number, append(b.positions, at)
	e := extend(&b.entries)
	e.Index, e.Time, e.Data, e.Quota = number, a.st.time, data, a.st.quota.Bytes
	if hasSession && a.st.level >= level.Callers {
		s := b.steps[len(b.steps)-1].session
		if s.Caller = cmp.Or(s.Caller, number); a.opened.Capabilities.Callers {
			e.Caller = fsm.Caller{ID: s.Caller, Name: s.Name}
		}
	}
	if a.opened.Capabilities.Durable {
		b.weight += a.weigh(data)
	}
}

// extend appends a zero element to a slice. The caller sets its fields in place, because copying a struct that was just
// written stalls the processor.
func extend[T any](s *[]T) *T {
	var zero T
	*s = append(*s, zero)
	return &(*s)[len(*s)-1]
}

// flush executes the batch and answers its callers. Afterwards a.at >= to.
func (a *applier) flush(to engine.Position) error {
	b := &a.batch
	if to <= a.at && len(b.steps)+len(b.entries) == 0 {
		return nil
	}
	defer b.reset()
	n := len(b.entries)
	b.results = slices.Grow(b.results, n)[:n]
	isNew := to > a.machineStoredTo
	if n > 0 && isNew {
		if err := a.callApply(to); err != nil {
			return err
		}
	} else if !isNew {
		if err := a.recallKeys(); err != nil {
			return err
		}
		if err := a.recallResults(); err != nil {
			return err
		}
	}
	a.reviewResults(n)
	if n > 0 && !isNew {
		a.st.digests.Blind = true
		a.missOutputs(to)
	}
	a.tail.Add(b.entries)
	a.tail.Charge(b.unexecuted)
	a.at = max(a.at, to)
	a.publish()
	a.finish(b.steps[b.doneSteps:], isNew)
	a.st.digests.Add(b.entries[b.doneResults:], b.results[b.doneResults:]) // after the answers, because no caller waits for the hashes
	return nil
}

// callApply is the only place where commands reach the machine. The batch gets the time of its
// last executed command, not the group's time. The group's time can come from a later entry that
// the machine does not execute (a retry or a refused command). Replicas may divide the entries
// into different batches, so with the group's time their machines could get different times.
func (a *applier) callApply(to engine.Position) error {
	b := &a.batch
	seed, err := a.seed()
	if err != nil {
		return err
	}
	last := len(b.entries) - 1
	fb := fsm.Batch{Entries: b.entries, Time: b.entries[last].Time, Host: a.hostFor(to), Late: lateFor(a.opened.Capabilities, a.st.level, 0), Seed: seed}
	start := time.Now()
	a.executedAt = start
	a.handle.BeginCall(start, to)
	b.began = start
	a.handle.NoteChange(to)
	a.recorder.Begin(to)
	a.valves.commands.BeginBatch(len(b.entries))
	err = a.applyInPortions(fb)
	a.valves.commands.EndBatch(to, err == nil)
	a.recorder.End()
	if err != nil {
		err = a.crashes.noteCrash(to, err) // before the answers that wait for the end of the call go on
	}
	a.handle.EndCall()
	b.took = time.Since(start)
	a.snapshots.countWork(b.took)
	if b.took >= a.cfg.MachineStallAfter {
		a.log.Warn("the machine is slow", "took", b.took, "commands", last+1, "from", b.entries[0].Index)
	}
	a.pace.observe(last+1, b.took, a.cfg.MachineStallAfter)
	if errors.Is(err, errSkipBegins) {
		return err
	}
	if err != nil {
		a.crashes.noteDeath(to, err)
		return lostIn(fmt.Sprintf("apply of commands %d to %d", b.entries[0].Index, b.entries[last].Index), err)
	}
	a.noteDue(b.results[last].Due, fb.Time)
	return nil
}

// limitResult turns a result that is too long into an application error, the same on
// every replica. The command's change of state remains, so its caller gets another error (see reportLost).
func (a *applier) limitResult(r *fsm.Result) {
	n := len(r.Value) + len(r.Err)
	if n <= a.st.limits.ResultBytes {
		return
	}
	executed := ""
	if r.Err == "" && a.cfg.CreatedLevel >= level.SaysExecuted {
		executed = outcome.Executed
	}
	*r = fsm.Result{Due: r.Due, Out: r.Out, Err: fmt.Sprintf(outcome.TooLarge, n, a.st.limits.ResultBytes) + executed}
}

// finish records the results in their sessions and answers the local callers. It is called only
// when reads on this replica can see the batch, so that a caller with an answer can read its own
// write; deliver is the exception. resultsKnown is false if a durable machine executed the batch
// before its latest start: such a machine stores its state, but not the results (see recallResults).
func (a *applier) finish(steps []step, resultsKnown bool) {
	if len(steps) == 0 {
		return
	}
	a.keepKeys(steps, resultsKnown)
	takeWaiters(a.pending, steps)
	now := a.cfg.Now().Sub(a.openedAt)
	for i := range steps {
		s := &steps[i]
		known := resultsKnown || s.verdict == sessions.Execute && a.batch.results[s.result].Err == fsm.Later
		if s.session != nil {
			a.keep(s, known)
		}
		if s.waiter.Caller == nil {
			continue
		}
		r, err := a.answer(s, known)
		if err == nil && r.Err != "" {
			r, err = reportLost(r, a.resultSource())
		}
		if s.waiter.Times != nil {
			r.Stages = s.waiter.Times.Stages(a.batch.began, a.batch.took)
			r.Stages.Waiting += s.waiter.Caller.Waited
		}
		if err == nil {
			a.metrics.latency.observe(now - s.waiter.Began)
		}
		s.waiter.Caller.Complete(s.waiter.Index, r, err)
	}
}

// takeWaiters moves the waiters of some steps from the table into the steps. One that was removed before is zero there.
func takeWaiters(from *pending.Table, steps []step) {
	from.Lock()
	defer from.Unlock()
	for i := range steps {
		steps[i].waiter, _ = from.TakeLocked(steps[i].ref)
	}
}

// keep records the result of an executed or skipped command in its session.
func (a *applier) keep(s *step, resultsKnown bool) {
	switch {
	case s.verdict == sessions.Skipped:
		a.st.sessions.Keep(s.session, s.seq, a.st.time, nil, a.batch.skipText) // if that crowds the table, the next result tells too
	case s.verdict == sessions.Execute && resultsKnown:
		res := &a.batch.results[s.result]
		if a.st.sessions.Keep(s.session, s.seq, a.batch.entries[s.result].Time, res.Value, res.Err) {
			a.st.sessions.DropResults(a.cfg.shortOf(service.Memory)())
		}
	}
}

// answer returns the answer for a local caller. It copies the machine's bytes, because the
// machine reuses them after the next Apply. The session has its own copy, because the caller may
// modify the answer.
func (a *applier) answer(s *step, resultsKnown bool) (service.Receipt, error) {
	r := service.Receipt{Token: service.Token{History: a.history, Number: s.number}}
	switch {
	case a.isDistrusted():
		return service.Receipt{}, errQuarantined
	case checkVotersAgree(a.shared) != nil: // the command was proposed before this replica knew
		return service.Receipt{}, errDisputed
	case s.verdict == sessions.Duplicate && s.key != nil:
		return a.answerRepeat(s)
	case s.verdict == sessions.Duplicate:
		return a.answerRetry(s)
	case s.verdict == sessions.Skipped:
		r.Err = a.batch.skipText
	case s.verdict == sessions.Execute && !resultsKnown:
		return r, &engine.Error{Code: engine.CodeResultGone, Happened: engine.Yes, Index: s.number,
			Message: fmt.Sprintf("command %d happened before the machine was started again; its result is not known", s.number)}
	case s.verdict == sessions.Execute:
		res := &a.batch.results[s.result]
		r.Value, r.Err = bytes.Clone(res.Value), res.Err
		if r.Err != "" && fsm.IsOverQuota(r.Err) {
			a.metrics.overQuota.Inc()
		}
	}
	return r, s.err
}

// answerRetry answers from the session. Even if the answer is gone there, it does not say that a skipped command has happened.
func (a *applier) answerRetry(s *step) (service.Receipt, error) {
	r, err := s.session.Receipt(s.seq, a.history)
	if gone, ok := errors.AsType[*engine.Error](err); ok && slices.Contains(a.st.skipped, gone.Index) {
		return service.Receipt{Token: service.Token{History: a.history, Number: gone.Index}, Err: poison.SkippedText(""), Duplicate: true}, nil
	}
	return r, err
}

// advanceTo publishes that everything up to the given position is applied. This includes
// positions without an entry, which the engine uses for itself.
func (a *applier) advanceTo(to engine.Position) {
	if after := a.at; to > after {
		a.at = to
		a.publish()
		a.feedApplied(after, nil)
	}
}

func (a *applier) publish() {
	a.st.keys.Expire(a.st.time)
	a.publishUsage()
	a.seedIsDue.Store(a.opened.Capabilities.Seeded && a.st.takesFirstSeed())
	a.reach(a.at, a.st.number)
	a.progress.Set(a.at, a.st.number, a.st.time, a.history)
	a.valves.commands.Applied(a.at)
	a.divergence.audit.Advance(a.at, a.st.number)
	a.snapshots.endHoldUp()
	if a.at < a.replayTo || a.divergence.audit.Holds() || a.life().Phase() != life.Replaying {
		return
	}
	a.runningSince = time.Now()
	a.divergence.publishQuarantine(a.at)
	a.handle.On(life.CaughtUp)
	a.changed()
}
