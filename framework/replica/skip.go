package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/framework/replica/internal/poison"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
)

// A group with service.Skip goes on without a command that throws:
//
//  1. The machine says which command of its batch has thrown (fsm.Crash). The replica starts another machine
//     at once. Commands and reads wait, and a leader goes on leading.
//  2. Meanwhile the leader proposes a decision to skip the command. It does so only if no other leader
//     can have answered the command (poison.Decider), and no machine of it has executed the command before. Then
//     nobody has been told of the command's effect, or of a later command's.
//  3. The new machine executes everything before the command, and waits for the decision. If none comes, the
//     replica treats the crash like any other (halt.go).
//
// A follower that finds the decision first does not crash. One that has survived the command starts another
// machine when it comes to the decision.
//
// The applier proposes the decision, and not the leader's round: that may itself be waiting for the applier.

// skipper is the applier's state for this. Only the applier's goroutine uses it.
type skipper struct {
	store   skipStore
	decider poison.Decider // gets the entries that scanForDecisions reads
	// executedTo is the last position that a lost machine may have executed.
	executedTo engine.Position
	// undoneAt is the position of the newest decision for which the replica has undone a command.
	undoneAt engine.Position
	now      *skip // nil unless a skip is under way
}

// A skip lasts from a crash until the next machine has passed the position "to".
type skip struct {
	to                 engine.Position
	began, loaded      time.Time
	back               time.Time // when the next machine came to the command; zero until then
	interruptsSnapshot bool

	// These are set if the command is known, and awaits a decision.
	decision   poison.Decision
	proposedAt time.Time // when it has last proposed the decision
	termOverAt time.Time
}

// These errors end a call of the method "apply". They go to the method continueSkip.
var (
	errSkipBegins = errors.New("the machine must be started again, for a skip")
	errSkipWaits  = errors.New("the machine waits for the decision to skip a command")
	errSkipEnds   = errors.New("the machine has passed the skipped command")
)

// skipsCrashes reports whether the group skips commands by itself.
func (s *shared) skipsCrashes() bool { return s.cfg.SkipsCrashes() && s.allRead(level.Skips) }

// noteCrash is called when the machine has failed in the batch that ends at a position. It returns errSkipBegins,
// or else the failure. In a group that skips, that then says why it does not help.
func (a *applier) noteCrash(to engine.Position, failure error) error {
	b, executedTo := &a.batch, max(a.skips.executedTo, a.progress.Position())
	if b.doneResults > 0 {
		executedTo = max(executedTo, b.positions[b.doneResults-1]) // their callers have their answers
	}
	a.skips.executedTo = max(executedTo, to)
	crash, threw := errors.AsType[*fsm.Crash](failure)
	if threw && crash.Stack != "" {
		a.log.Error("the machine has panicked", "panic", crash.Text, "stack", crash.Stack)
	}
	if !threw || !a.skipsCrashes() {
		return failure
	}
	i := slices.IndexFunc(b.entries, func(e fsm.Entry) bool { return e.Index == crash.Command })
	if len(b.entries) == 1 && crash.Command == 0 {
		i = 0
	}
	last := b.positions[len(b.positions)-1] // the last that may have thrown
	if i >= 0 {
		last = b.positions[i]
	}
	switch obstacle := poison.Obstacle(crash, a.opened.Capabilities.Ticks); {
	case obstacle != "":
		return fmt.Errorf("%w (not skipped: %s)", failure, obstacle)
	case last <= executedTo:
		return fmt.Errorf("%w (not skipped: only the leader that has proposed a command skips it, and only at its first execution)", failure)
	case i < 0 && len(b.entries) == 1:
		return fmt.Errorf("%w (not skipped: the machine names a command that it was not given)", failure)
	case i < 0: // the next machine gets these commands one at a time
		a.skips.executedTo = executedTo
		a.poison.Died(a.at, to)
		return a.beginSkip(&skip{to: last}, failure)
	}
	a.skips.executedTo = last
	return a.awaitSkip(poison.Decision{Number: b.entries[i].Index, At: last, Threw: true, Exception: poison.Exception(crash)}, failure)
}

// awaitSkip begins the skip of a command that has thrown. It proposes the decision if this replica may.
func (a *applier) awaitSkip(d poison.Decision, failure error) error {
	if err := a.scanForDecisions(); err != nil {
		return errors.Join(failure, err)
	}
	k := &skip{to: d.At, decision: d}
	a.poison.SetAwaited(d.At)
	a.pressForDecision(k)
	return a.beginSkip(k, failure)
}

func (a *applier) beginSkip(k *skip, why error) error {
	k.began, k.interruptsSnapshot = time.Now(), a.captures.areBusy()
	a.skips.now = k
	a.handle.BeginSkip(why)
	a.log.Warn("the machine is started again, to go on without a command", "cause", why)
	return errSkipBegins
}

// pressForDecision proposes the decision if this replica decides, and returns what it knows of the wait.
//
// A proposal may be refused or lost, so it is repeated; only the first decision counts. It has no waiter, because
// commands that wait for this very decision may fill the table of waiters.
func (a *applier) pressForDecision(k *skip) poison.Wait {
	s := a.source.status()
	w := poison.Wait{TermOver: a.skips.decider.Lapsed(s.Term, k.to), Waited: time.Since(k.back), Election: a.cfg.patience()}
	if !w.TermOver {
		k.termOverAt = time.Time{} // a handover note may be known only after its term
	} else {
		if k.termOverAt.IsZero() {
			k.termOverAt = time.Now()
		}
		w.Waited = min(w.Waited, time.Since(k.termOverAt))
	}
	// On a state that is distrusted, a good command may throw.
	w.Decides = s.Role == engine.RoleLeader && !a.isDistrusted() &&
		a.skips.decider.MaySkip(poison.Writer{Term: s.Term, Origin: a.origin}, k.to, a.scannedTo >= s.Last)
	if w.Decides && time.Since(k.proposedAt) >= leadEvery {
		k.proposedAt = time.Now()
		a.proposeUnawaited(k.decision.Body(), a.st.time)
	}
	return w
}

// continueSkip handles the errors of a skip, and reports whether it has got one.
func (a *applier) continueSkip(err error) bool {
	switch {
	case errors.Is(err, errSkipBegins):
		a.closeMachine(toSkip, nil)
	case errors.Is(err, errSkipWaits):
		a.skips.now.back = time.Now()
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

// waits reports whether the machine has come to the command, and waits for its decision.
func (k *skip) waits() bool { return k != nil && !k.back.IsZero() }

// mustWait reports whether the machine must go on waiting for a decision.
func (a *applier) mustWait() bool {
	k := a.skips.now
	if !k.waits() {
		return false
	}
	if err := a.scanForDecisions(); err != nil {
		a.machineLost(err)
		return true
	}
	if do, _ := a.poison.Action(k.to); do != poison.Await {
		return false
	}
	if !a.pressForDecision(k).InVain() {
		return true
	}
	a.log.Warn("the leader has not skipped a command that has thrown here", "number", k.decision.Number)
	if !k.proposedAt.IsZero() { // the decision may yet be committed, so the next machine's answers may be wrong
		a.pending.FailAll(engine.ErrMaybe.Because("the leader changed while it skipped command %d: the command may have happened, or may yet", k.decision.Number))
	}
	a.endSkip()
	return false
}

// checkSkip returns errSkipEnds once the machine has passed the command.
func (a *applier) checkSkip() error {
	if k := a.skips.now; k != nil && a.at >= k.to {
		return errSkipEnds
	}
	return nil
}

// finishSkip is called between two batches. The next command may throw too, so it first gives a turn to those that
// could otherwise wait for ever: the reads that the skip has put off, and a snapshot that it has interrupted.
func (a *applier) finishSkip() {
	k := a.skips.now
	defer a.endSkip() // a snapshot's pause is part of the skip
	if a.life().Phase() != life.Running {
		return
	}
	cost := poison.Restart{Load: k.loaded.Sub(k.began), Decisions: len(a.poison.Decisions()), Durable: a.opened.Capabilities.Durable}
	if k.decision.Threw {
		cost.Replay = cmp.Or(k.back, time.Now()).Sub(k.loaded)
	}
	a.putOff.await(a.ctx, fsmhandle.QueryGrace)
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

func (a *applier) endSkip() {
	a.skips.now = nil
	a.poison.SetAwaited(0)
	a.handle.On(life.SkipEnded)
}

// resumeSkip is called for each new machine, with the position up to which it would replay. It returns the one up
// to which it must. In a skip, that is where the last machine was: a later command may throw too.
func (a *applier) resumeSkip(replayTo engine.Position) engine.Position {
	k := a.skips.now
	if k == nil {
		return replayTo
	}
	k.loaded, k.back = time.Now(), time.Time{}
	return max(a.replayTo, a.progress.Position(), a.machineStoredTo)
}

// lookAhead finds the decisions about commands that are yet to be read from the log, so that the machine does not
// have to crash on them. It costs a second reading, so groups that never skip do without.
func (a *applier) lookAhead() error {
	if len(a.st.skippedAt) == 0 && !a.skipsCrashes() {
		return nil
	}
	return a.scanForDecisions()
}

// undoCommand is called for the decision at a position, about a command that this replica's machine has
// survived. It returns errSkipBegins, or the given error if no state from before the command is left.
func (a *applier) undoCommand(d poison.Decision, at engine.Position, executed error) error {
	if at <= a.skips.undoneAt || !a.source.canUndo(d.At) {
		return executed
	}
	a.skips.undoneAt = at
	begins := a.beginSkip(&skip{to: at}, fmt.Errorf("%s has crashed the leader's machine, but not this one", d.What()))
	a.closeMachine(toUndo, nil)
	a.tail.Clear()
	a.events.RestartAt(service.EventPosition{History: a.history})
	_ = a.calls.Replace(nil) // no bytes, so no damage
	return begins
}

// A skipStore keeps the commands that the group has skipped by itself, for its operator. See poison.Store.
type skipStore interface {
	Add(c service.SkippedCommand, command []byte) error
	Newest() *service.SkippedCommand
}

// noSkipStore is the skipStore of a Playback, whose export has the commands.
type noSkipStore struct{}

func (noSkipStore) Add(service.SkippedCommand, []byte) error { return nil }
func (noSkipStore) Newest() *service.SkippedCommand          { return nil }

// skippedDir is the directory of the poison.Store, within the data directory.
const skippedDir = "skipped"

func (a *applier) openSkipped() {
	var err error
	if a.skips.store, err = poison.OpenStore(a.dataDir.FS, a.dataDir.Path(skippedDir)); err != nil {
		a.log.Warn("cannot read which commands were skipped", "err", err)
	}
	a.publishSkipped()
}

// keepSkipped stores and counts a command that the leader has decided to skip.
func (a *applier) keepSkipped(e *fsm.Entry, d poison.Decision, own bool) {
	if !a.isNew(d.At) {
		return
	}
	if own { // so the cluster counts it once, and no restart counts it again
		a.metrics.skipped.Inc()
	}
	if err := a.skips.store.Add(service.SkippedCommand{Number: e.Index, Time: time.Unix(0, e.Time), Exception: d.Exception}, e.Data); err != nil {
		a.log.Warn("the skipped command could not be saved", "number", e.Index, "err", err)
	}
	a.publishSkipped()
}

func (a *applier) publishSkipped() {
	c := a.skips.store.Newest()
	if c != nil {
		c.File = a.dataDir.OSPath(c.File)
	}
	a.lastSkip.Store(c)
}
