package replica

import (
	"errors"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/text/exception"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
)

// A crashHandler decides what follows when a command crashes the state machine:
//
//   - The first crash only restarts the state machine (restart.go), because the command may not be to blame.
//   - If it crashes on the same command again, it is halted before that command (crash_halt.go). An operator then
//     decides (crash_resolve.go), unless the node was to blame and a retry succeeds (crash_retry.go).
//   - A group with service.Skip skips a command that throws, without an operator (crash_skip.go).
//
// The handler keeps the records, and finds the group's decisions in the log. The applier executes entries and closes
// state machines accordingly. Package poison has the rules. Only the applier's goroutine uses the handler.
type crashHandler struct {
	*execution
	audit  *audit      // only read, to tell whether a new build is to blame
	onLost func(error) // closes the state machine

	guard     poison.Guard
	scannedTo engine.Position // the log was scanned for decisions up to this position

	// These are for automatic skips.
	skipping   *skip // nil unless one is in progress
	store      skipStore
	decider    poison.Decider  // gets the entries that scanForDecisions reads
	executedTo engine.Position // the last position that a lost state machine may have executed
	undoneAt   engine.Position // of the newest decision for which the replica has undone a command
}

// noteCrash is called when the state machine has failed in the batch that ends at a position. It returns errSkipBegins,
// or else the failure. In a group that skips, that then says why it does not help.
func (cr *crashHandler) noteCrash(to engine.Position, failure error) error {
	b, executedTo := &cr.batch, max(cr.executedTo, cr.progress.Position())
	if b.doneResults > 0 {
		executedTo = max(executedTo, b.positions[b.doneResults-1]) // their callers have their results
	}
	cr.executedTo = max(executedTo, to)
	crash, threw := errors.AsType[*fsm.Crash](failure)
	if threw && crash.Stack != "" {
		cr.log.Error("the machine has panicked", exception.PanicKey, crash.Text, "stack", crash.Stack)
	}
	if !threw || !cr.skipsCrashes() {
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
	switch obstacle := poison.Obstacle(crash, cr.opened.Capabilities.Ticks); {
	case obstacle != "":
		return fmt.Errorf("%w (not skipped: %s)", failure, obstacle)
	case last <= executedTo:
		return fmt.Errorf("%w (not skipped: only the leader that has proposed a command skips it, and only at its first execution)", failure)
	case i < 0 && len(b.entries) == 1:
		return fmt.Errorf("%w (not skipped: the machine names a command that it was not given)", failure)
	case i < 0: // the next state machine gets these commands one at a time
		cr.executedTo = executedTo
		cr.guard.Died(cr.at, to)
		return cr.beginSkip(&skip{to: last}, failure)
	}
	cr.executedTo = last
	return cr.awaitSkip(poison.Decision{Number: b.entries[i].Index, At: last, Threw: true, Exception: poison.Exception(crash)}, failure)
}

// noteDeath records that the state machine died while it executed the entries after its position, up to the
// given position. The notices are those of a tick.
func (cr *crashHandler) noteDeath(to engine.Position, cause error, notices ...fsm.Notice) {
	if cr.ctx.Err() != nil || errors.Is(cause, fsm.ErrDetached) || cr.reloadGuard.IsToBlame(cause) {
		return
	}
	if cr.guard.RetriesAt(to) {
		if cr.nodeFault(cause) != "" || isLoadFailure(cause) || !blamesNode(&cr.life().Halt().HaltedCommand) {
			cr.haltAt(to, cause, notices)
			return
		}
		cr.clearHalt() // this is another kind of death, and one of those proves nothing
	}
	if cr.guard.Died(cr.at, to) {
		cr.haltAt(to, cause, notices)
	}
}

// mustRunAlone reports whether the command or tick at a position must be executed alone.
func (cr *crashHandler) mustRunAlone(at engine.Position) bool {
	if at > cr.guard.Until() {
		return false
	}
	if cr.guard.Outdated(at, cr.opened.Version) || cr.guard.HaltedAt(at) && cr.life().Halt().BlamesAnother(fsmhandle.BuildOf(&cr.opened)) {
		cr.clearHalt()
	}
	return cr.guard.NeedsCare(at)
}

// admitSuspect adds a command to the batch. If a state machine may have died on this command
// before, admitSuspect executes it at once, in a batch of its own.
func (a *applier) admitSuspect(h *codec.Header, data []byte, before, at engine.Position) error {
	if !a.crashes.mustRunAlone(at) {
		a.admit(h, data, at)
		return nil
	}
	if err := a.flush(before); err != nil {
		return err
	}
	err := a.executeAlone(at, func(skip bool) error {
		a.admit(h, data, at)
		if skip {
			a.crashes.skipCommand(h, at)
		}
		return a.flush(at)
	})
	if err != nil {
		return err
	}
	return a.crashes.checkSkip()
}

// executeAlone acts on the group's decision about the command or tick at a position. The
// given function must execute the command or tick in a batch of its own, or skip it.
func (a *applier) executeAlone(at engine.Position, execute func(skip bool) error) error {
	if err := a.crashes.scanForDecisions(); err != nil {
		return err
	}
	do, d := a.crashes.guard.Action(at)
	switch do {
	case poison.StayHalted:
		return errHalted
	case poison.Await:
		return errSkipWaits
	case poison.SwitchMachine:
		if err := a.switchMachine(d); err != nil {
			return err
		}
	case poison.Skip:
		if executed := a.crashes.guard.CheckReplayed(d, a.machineStoredTo); executed != nil {
			return a.undoCommand(d, d.Decided, executed)
		}
	}
	select {
	case <-a.opened.Lost: // the state machine died before the command
		return errEndedIdle
	default:
	}
	if do == poison.Skip {
		a.st.skippedAt = poison.AddRecent(a.st.skippedAt, uint64(at))
		if !d.Threw { // a leader's own decisions may be frequent: see finishSkip
			a.snapshots.schedule.Urge(at) // a replay from an older snapshot needs the decision again
		}
	}
	if err := execute(do == poison.Skip); err != nil {
		return err
	}
	if do == poison.SwitchMachine {
		a.serve() // the new state machine has survived the command
	}
	if a.crashes.guard.HaltedAt(at) {
		a.crashes.clearHalt()
	}
	a.crashes.guard.Passed(at)
	return nil
}

// scanForDecisions looks for decisions in the committed entries that are not applied yet. It
// responds to the decisions' proposers. The decision comes after the command in the log, and a halted
// state machine stops before the command. So a decision takes effect as soon as it is committed,
// not when it is applied.
func (cr *crashHandler) scanForDecisions() error {
	from := max(cr.scannedTo, cr.at) + 1
	if from > cr.queue.Committed() {
		return nil
	}
	next, err := cr.source.scan(from, func(e *engine.Entry) bool {
		cr.readDecisionEntry(e)
		cr.decider.Observe(e)
		return true
	})
	cr.scannedTo = next - 1
	if err != nil {
		return fmt.Errorf("search the log from %d for decisions: %w", next, err)
	}
	return nil
}

func (cr *crashHandler) readDecisionEntry(e *engine.Entry) {
	var h codec.Header
	data, err := codec.DecodeEntry(e.Data, &h)
	d := codec.Decoder{Rest: data}
	if e.Kind != engine.KindControl || err != nil || codec.Control(d.Byte()) != codec.ControlDecision {
		return
	}
	s := poison.ReadDecision(&d)
	if d.Bad {
		return // malformed: reported when the entry is applied
	}
	if refusal := cr.guard.Record(s, e.Position); h.Origin == cr.origin {
		cr.pending.Complete(h.Ref, service.Receipt{}, refusal)
	}
}

// lookAhead finds the decisions about commands that are yet to be read from the log, so that the state machine does not
// have to crash on them. It costs a second reading, so groups that never skip do without.
func (cr *crashHandler) lookAhead() error {
	if len(cr.st.skippedAt) == 0 && !cr.skipsCrashes() {
		return nil
	}
	return cr.scanForDecisions()
}

// crashCause returns what the error of a call into the state machine names as its cause, or nothing.
func (cr *crashHandler) crashCause(failure error) (cause fsm.CrashCause) {
	if crash, ok := errors.AsType[*fsm.Crash](failure); ok {
		return crash.Cause
	}
	if errors.Is(failure, portion.ErrOutOfMemory) {
		return fsm.ByMemory
	}
	if cr.opened.Process == nil { // a plugin's error is only a text, or that of its connection
		if c := portion.CauseOf(failure); c != fsm.ByException {
			return c
		}
	}
	return cause
}

// nodeFault returns the service.HaltedCommand.NodeFault for the error of a call into the state machine.
func (cr *crashHandler) nodeFault(failure error) string {
	return poison.NodeFault(cr.crashCause(failure), cr.cfg.shortOf(service.Disk)())
}
