package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
)

// A group with service.Skip goes on without a command that throws:
//
//  1. The state machine says which command of its batch has thrown (fsm.Crash). The replica starts another state machine
//     at once. Commands and reads wait, and a leader goes on leading.
//  2. Meanwhile the leader proposes a decision to skip the command. It does so only if no other leader
//     can have acknowledged the command (poison.Decider), and no state machine of it has executed the command before. Then
//     nobody has been told of the command's effect, or of a later command's.
//  3. The new state machine executes everything before the command, and waits for the decision. If none comes, the
//     replica treats the crash like any other (crash_halt.go).
//
// A follower that finds the decision first does not crash. One that has survived the command starts another
// state machine when it comes to the decision.
//
// The applier proposes the decision, and not the leader's round: that may itself be waiting for the applier.

// A skip lasts from a crash until the next state machine has passed the position "to".
type skip struct {
	to                 engine.Position
	began, loaded      time.Time
	back               time.Time // when the next state machine came to the command; zero until then
	interruptsSnapshot bool

	// These are set if the command is known, and awaits a decision.
	decision   poison.Decision
	proposedAt time.Time // when it has last proposed the decision
	termOverAt time.Time
}

// These errors end a call of applier.apply. They go to continueSkip.
var (
	errSkipBegins = errors.New("the machine must be started again, for a skip")
	errSkipWaits  = errors.New("the machine waits for the decision to skip a command")
	errSkipEnds   = errors.New("the machine has passed the skipped command")
)

// skipsCrashes reports whether the group skips commands automatically.
func (s *shared) skipsCrashes() bool { return s.cfg.SkipsCrashes() && s.allRead(level.Skips) }

// awaitSkip begins the skip of a command that has thrown. It proposes the decision if this replica may.
func (cr *crashHandler) awaitSkip(d poison.Decision, failure error) error {
	if err := cr.scanForDecisions(); err != nil {
		return errors.Join(failure, err)
	}
	k := &skip{to: d.At, decision: d}
	cr.guard.SetAwaited(d.At)
	cr.proposeSkip(k)
	return cr.beginSkip(k, failure)
}

func (cr *crashHandler) beginSkip(k *skip, why error) error {
	k.began, k.interruptsSnapshot = time.Now(), cr.captures.areBusy()
	cr.skipping = k
	cr.handle.BeginSkip(why)
	cr.log.Warn("the machine is started again, to go on without a command", "cause", why)
	return errSkipBegins
}

// proposeSkip proposes the decision if this replica decides, and returns what it knows of the wait.
//
// A proposal may be refused or lost, so it is repeated; only the first decision counts. It has no waiter, because
// commands that wait for this very decision may fill the table of waiters.
func (cr *crashHandler) proposeSkip(k *skip) poison.Wait {
	s := cr.source.status()
	w := poison.Wait{TermOver: cr.decider.Lapsed(s.Term, k.to), Waited: time.Since(k.back), Election: cr.cfg.patience()}
	if !w.TermOver {
		k.termOverAt = time.Time{} // a handover note may be known only after its term
	} else {
		if k.termOverAt.IsZero() {
			k.termOverAt = time.Now()
		}
		w.Waited = min(w.Waited, time.Since(k.termOverAt))
	}
	// On a state that is distrusted, a good command may throw.
	w.Decides = s.Role == engine.RoleLeader && !cr.isDistrusted() &&
		cr.decider.MaySkip(poison.Writer{Term: s.Term, Origin: cr.origin}, k.to, cr.scannedTo >= s.Last)
	if w.Decides && time.Since(k.proposedAt) >= leadEvery {
		k.proposedAt = time.Now()
		cr.proposeUnawaited(k.decision.Body(), cr.st.time)
	}
	return w
}

// continueSkip handles the errors of a skip, and reports whether it has got one.
func (a *applier) continueSkip(err error) bool {
	switch {
	case errors.Is(err, errSkipBegins):
		a.closeMachine(toSkip, nil)
	case errors.Is(err, errSkipWaits):
		a.crashes.skipping.back = time.Now()
	case errors.Is(err, errSkipEnds):
		a.finishSkip()
	default:
		return false
	}
	a.changed()
	a.queue.FallBehind()
	a.queue.Notify()
	return true
}

// waits reports whether the state machine has come to the command, and waits for its decision.
func (k *skip) waits() bool { return k != nil && !k.back.IsZero() }

// mustWait reports whether the state machine must go on waiting for a decision.
func (cr *crashHandler) mustWait() bool {
	k := cr.skipping
	if !k.waits() {
		return false
	}
	if err := cr.scanForDecisions(); err != nil {
		cr.onLost(err)
		return true
	}
	if do, _ := cr.guard.Action(k.to); do != poison.Await {
		return false
	}
	if !cr.proposeSkip(k).InVain() {
		return true
	}
	cr.log.Warn("the leader has not skipped a command that has thrown here", "number", k.decision.Number)
	if !k.proposedAt.IsZero() { // the decision may yet be committed, so the next state machine's results may be wrong
		cr.pending.FailAll(engine.ErrMaybe.Because("the leader changed while it skipped command %d: the command may have happened, or may yet", k.decision.Number))
	}
	cr.endSkip()
	return false
}

// checkSkip returns errSkipEnds once the state machine has passed the command.
func (cr *crashHandler) checkSkip() error {
	if k := cr.skipping; k != nil && cr.at >= k.to {
		return errSkipEnds
	}
	return nil
}

// finishSkip is called between two batches. The next command may throw too, so it first gives a turn to those that
// could otherwise wait forever: the reads that the skip has postponed, and a snapshot that it has interrupted.
func (a *applier) finishSkip() {
	k := a.crashes.skipping
	defer a.crashes.endSkip() // a snapshot's pause is part of the skip
	if a.life().Phase() != life.Running {
		return
	}
	cost := poison.Restart{Load: k.loaded.Sub(k.began), Decisions: len(a.crashes.guard.Decisions()), Durable: a.opened.Capabilities.Durable}
	if k.decision.Threw {
		cost.Replay = cmp.Or(k.back, time.Now()).Sub(k.loaded)
	}
	a.postponed.await(a.ctx, fsmhandle.QueryGrace)
	if k.interruptsSnapshot || cost.NeedsSnapshot() {
		a.snapshots.schedule.Urge(a.at)
	}
	if a.snapshotIfDue(); !k.interruptsSnapshot {
		return
	}
	ctx, cancel := context.WithTimeout(a.ctx, max(2*cost.Load, patienceOfLeader))
	defer cancel()
	if hold, err := a.captures.reserve(ctx, forSkip); err == nil { // the snapshot has been written
		hold.Release()
	}
}

func (cr *crashHandler) endSkip() {
	cr.skipping = nil
	cr.guard.SetAwaited(0)
	cr.handle.On(life.SkipEnded)
}

// resumeSkip is called for each new state machine, with the position up to which it would replay. It returns the one up
// to which it must. In a skip, that is where the last state machine was: a later command may throw too.
func (cr *crashHandler) resumeSkip(replayTo engine.Position) engine.Position {
	k := cr.skipping
	if k == nil {
		return replayTo
	}
	k.loaded, k.back = time.Now(), time.Time{}
	return max(cr.replayTo, cr.progress.Position(), cr.machineStoredTo)
}

// undoCommand is called for the decision at a position, about a command that this replica's state machine has
// survived. It returns errSkipBegins, or the given error if no state from before the command is left.
func (a *applier) undoCommand(d poison.Decision, at engine.Position, executed error) error {
	if at <= a.crashes.undoneAt || !a.source.canUndo(d.At) {
		return executed
	}
	a.crashes.undoneAt = at
	begins := a.crashes.beginSkip(&skip{to: at}, fmt.Errorf("%s has crashed the leader's machine, but not this one", d.What()))
	a.closeMachine(toUndo, nil)
	a.tail.Clear()
	a.events.RestartAt(service.EventPosition{History: a.history})
	_ = a.calls.Replace(nil) // no bytes, so no corruption
	return begins
}

// A skipStore keeps the commands that the group has skipped automatically, for its operator. See poison.Store.
type skipStore interface {
	Add(c service.SkippedCommand, command []byte) error
	Newest() *service.SkippedCommand
	Purge(through uint64) error
}

// noSkipStore is the skipStore of a Playback, whose export has the commands.
type noSkipStore struct{}

func (noSkipStore) Add(service.SkippedCommand, []byte) error { return nil }
func (noSkipStore) Newest() *service.SkippedCommand          { return nil }
func (noSkipStore) Purge(uint64) error                       { return nil }

// skippedDir is the directory of the poison.Store, within the data directory.
const skippedDir = "skipped"

func (cr *crashHandler) openSkipped() {
	var err error
	if cr.store, err = poison.OpenStore(cr.dataDir.FS, cr.dataDir.Path(skippedDir)); err != nil {
		cr.log.Warn("cannot read which commands were skipped", "err", err)
	}
	cr.publishSkipped()
}

// keepSkipped stores and counts a command that the leader has decided to skip.
func (cr *crashHandler) keepSkipped(e *fsm.Entry, d poison.Decision, own bool) {
	if !cr.isNew(d.At) {
		return
	}
	if own { // so the cluster counts it once, and no restart counts it again
		cr.metrics.skipped.Inc()
	}
	if err := cr.store.Add(service.SkippedCommand{Number: e.Index, Time: time.Unix(0, e.Time), Exception: d.Exception}, e.Data); err != nil {
		cr.log.Warn("the skipped command could not be saved", "number", e.Index, "err", err)
	}
	cr.publishSkipped()
}

func (cr *crashHandler) publishSkipped() {
	c := cr.store.Newest()
	if c != nil {
		c.File = cr.dataDir.OSPath(c.File)
	}
	cr.lastSkip.Store(c)
}

func skippedText(number uint64) string {
	return fmt.Sprintf("command %d was skipped: the machine died on it, and the group's operator decided to go on without it", number)
}

// skipCommand removes the newest command from the batch. The command keeps its number, and its
// caller gets an application error.
func (cr *crashHandler) skipCommand(h *codec.Header, at engine.Position) {
	b := &cr.batch
	if len(b.entries) != 1 {
		return // the session table has already refused the command
	}
	number := b.entries[0].Index
	b.skipText = skippedText(number)
	if _, d := cr.guard.Action(at); d.Threw {
		b.skipText = poison.SkippedText(d.Exception)
		cr.keepSkipped(&b.entries[0], d, h.Origin == cr.origin)
	}
	for i := range b.steps {
		b.steps[i].verdict = sessions.Skipped
	}
	cr.tail.Skip(number)
	clear(b.entries)
	b.entries = b.entries[:0]
	cr.addSkipped(number)
	if cr.isNew(at) {
		cr.log.Warn("command skipped", "number", number)
	}
}
