package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/framework/replica/internal/pending"
	"github.com/diarchy/diarchy/framework/replica/internal/poison"
	"github.com/diarchy/diarchy/framework/replica/internal/sessions"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/storage"
)

// If every machine dies on the same command, the command is poison. The applier halts its
// machine before the command until the group has decided to skip the command or to upgrade
// the machine. Package poison has the rules.

var errHalted = errors.New("the machine is halted")

func skippedText(number uint64) string {
	return fmt.Sprintf("command %d was skipped: the machine died on it, and the group's operator decided to go on without it", number)
}

// admitCarefully adds a command to the batch. If a machine may have died on this command
// before, admitCarefully executes it at once, in a batch of its own.
func (a *applier) admitCarefully(h *codec.Header, data []byte, before, at engine.Position) error {
	if !a.needsCare(at) {
		a.admit(h, data, at)
		return nil
	}
	if err := a.flush(before); err != nil {
		return err
	}
	err := a.executeAlone(at, func(skip bool) error {
		a.admit(h, data, at)
		if skip {
			a.skip(h, at)
		}
		return a.flush(at)
	})
	if err != nil {
		return err
	}
	return a.checkSkip()
}

// needsCare reports whether the command or tick at a position must be executed alone.
func (a *applier) needsCare(at engine.Position) bool {
	if at > a.poison.Until() {
		return false
	}
	if a.poison.Outdated(at, a.opened.Version) || a.poison.HaltedAt(at) && a.life().Halt().BlamesAnother(fsmhandle.BuildOf(&a.opened)) {
		a.clearHalt()
	}
	return a.poison.NeedsCare(at)
}

// executeAlone acts on the group's decision about the command or tick at a position. The
// given function must execute the command or tick in a batch of its own, or skip it.
func (a *applier) executeAlone(at engine.Position, execute func(skip bool) error) error {
	if err := a.scanForDecisions(); err != nil {
		return err
	}
	do, d := a.poison.Action(at)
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
		if executed := a.poison.CheckReplayed(d, a.machineStoredTo); executed != nil {
			return a.undoCommand(d, d.Decided, executed)
		}
	}
	select {
	case <-a.opened.Lost: // the machine died before the command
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
		a.serve() // the new machine has survived the command
	}
	if a.poison.HaltedAt(at) {
		a.clearHalt()
	}
	a.poison.Passed(at)
	return nil
}

// skip removes the newest command from the batch. The command keeps its number, and its
// caller gets an application error.
func (a *applier) skip(h *codec.Header, at engine.Position) {
	b := &a.batch
	if len(b.entries) != 1 {
		return // the session table has already refused the command
	}
	number := b.entries[0].Index
	b.skipText = skippedText(number)
	if _, d := a.poison.Action(at); d.Threw {
		b.skipText = poison.SkippedText(d.Exception)
		a.keepSkipped(&b.entries[0], d, h.Origin == a.origin)
	}
	for i := range b.steps {
		b.steps[i].verdict = sessions.Skipped
	}
	a.tail.Skip(number)
	clear(b.entries)
	b.entries = b.entries[:0]
	a.addSkipped(number)
	if a.isNew(at) {
		a.log.Warn("command skipped", "number", number)
	}
}

// noteDeath records that the machine died while it executed the entries after a.at, up to the
// given position. The notices are those of a tick.
func (a *applier) noteDeath(to engine.Position, cause error, notices ...fsm.Notice) {
	if a.ctx.Err() != nil || errors.Is(cause, fsm.ErrDetached) {
		return
	}
	if a.poison.RetriesAt(to) {
		if a.nodeFault(cause) != "" || isLoadFailure(cause) || !blamesNode(&a.life().Halt().HaltedCommand) {
			a.haltAt(to, cause, notices)
			return
		}
		a.clearHalt() // this is another kind of death, and one of those proves nothing
	}
	if a.poison.Died(a.at, to) {
		a.haltAt(to, cause, notices)
	}
}

// pastOf returns the fields Unanswered and InReplay of a service.HaltedCommand, for the entry at a position.
func (a *applier) pastOf(at engine.Position) (unanswered, inReplay bool) {
	if h := a.life().Halt(); h != nil && h.Position == at { // this may be from before a restart
		return h.Unanswered, h.InReplay
	}
	var h codec.Header
	_, _ = a.source.scan(at, func(e *engine.Entry) bool { // without the entry, nothing is claimed
		_, _ = codec.DecodeEntry(e.Data, &h)
		return false
	})
	return h.Origin == a.origin && a.answeredTo() < at, at <= a.divergence.audit.endAtOpen
}

// haltAt halts the machine before a command and saves the command for inspection. Unless the node
// is to blame or the plugin's limits change, no machine of the same version gets the command again, even after a restart of the node.
func (a *applier) haltAt(at engine.Position, cause error, notices []fsm.Notice) {
	h := &life.Halt{
		HaltedCommand: service.HaltedCommand{Position: at, Number: a.st.number + 1, Tick: true, Cause: cause.Error()},
		Incarnation:   a.cfg.Identity.Incarnation, Machine: a.opened.Version, Since: time.Now(),
		Tried: a.poison.Decisions()[at].Decided, Notices: notices, Limits: a.processLimits(),
	}
	h.NodeFault, h.Unexplained = a.nodeFault(cause), a.opened.Process != nil && a.crashCause(cause) != fsm.ByException
	h.Unanswered, h.InReplay = a.pastOf(at)
	if a.divergence.audit.OnProbation() {
		h.Newcomer = new(fsmhandle.BuildOf(&a.opened))
		h.ByNewBuild = h.Tried == 0 && a.divergence.audit.Holds() && at <= a.divergence.audit.endAtOpen
	}
	h.Restore, h.TimedOut = isLoadFailure(cause), errors.Is(cause, fsm.ErrHung)
	var err error
	if entries := a.batch.entries; len(entries) > 0 {
		h.Number, h.Tick, h.Bytes, h.Caller = entries[0].Index, false, int64(len(entries[0].Data)), entries[0].Caller
		h.File, err = a.saveCommand(&entries[0])
	}
	if err = errors.Join(err, storage.WriteJSON(a.dataDir.FS, a.dataDir.Path(haltFile), h)); err != nil {
		a.log.Error("the command that the machine dies on could not be saved", "err", err)
	}
	a.recorder.Blame()
	a.retries.died(cause)
	a.setHalt(h)
	a.log.Error("the machine dies on one command repeatedly and is halted before it", "at", h.What(), "bytes", h.Bytes, "saved", h.File,
		"next", "see 'diarchy group status "+a.cfg.Identity.Name+"'")
}

// setHalt publishes the command before which the machine is halted.
func (a *applier) setHalt(h *life.Halt) {
	a.poison.SetHalt(poison.Halt{At: h.Position, Version: h.Machine, Tried: h.Tried})
	a.handle.SetHalt(h)
}

func (a *applier) saveCommand(e *fsm.Entry) (file string, err error) {
	file = a.commandFile(e.Index)
	if err := storage.WriteFile(a.dataDir.FS, file, e.Data); err != nil {
		return "", err
	}
	return a.dataDir.OSPath(file), nil
}

const haltFile = "halted.json"

func (s *shared) commandFile(number uint64) string {
	return s.dataDir.Path(fmt.Sprintf("command-%d", number))
}

// loadHalt loads the halt that was saved before a restart. It ignores the file after a
// recovery from a lost quorum, because the saved position may then belong to another
// command.
func (a *applier) loadHalt() {
	h := &life.Halt{}
	err := storage.ReadJSON(a.dataDir.FS, a.dataDir.Path(haltFile), h)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		a.log.Warn("cannot read where the machine was halted; it will find out again", "err", err)
	case h.Incarnation == a.cfg.Identity.Incarnation:
		if h.File != "" {
			h.File = a.dataDir.OSPath(a.commandFile(h.Number)) // the directory may have been moved
		}
		a.setHalt(h)
	}
}

// clearHalt ends the halt. It keeps the file with the command, which may be the command's
// last copy.
func (a *applier) clearHalt() {
	a.poison.SetHalt(poison.Halt{})
	a.handle.SetHalt(nil)
	a.retries.end()
	a.changed()
	if err := a.dataDir.FS.Remove(a.dataDir.Path(haltFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		a.log.Warn("remove the record of the halt", "err", err)
	}
}

// clearHaltIfCovered ends the halt if the new machine's state already includes the effect of the
// command on which the previous machine died.
func (a *applier) clearHaltIfCovered() {
	if h := a.life().Halt(); h != nil && h.Position <= a.at {
		a.clearHalt()
	}
	a.poison.StartAt(a.at)
}

// enterHalted reports the halt, and fails the callers that wait for the machine.
func (a *applier) enterHalted() {
	h := a.life().Halt()
	what := h.What()
	if !h.Tick {
		what += fmt.Sprintf(" (%d bytes", h.Bytes)
		if h.File != "" {
			what += ", saved in " + h.File
		}
		what += ")"
	}
	a.handle.OnBecause(life.ReachedHalt, fmt.Errorf("it dies on %s: %s", what, h.Cause))
	a.queue.FallBehind()
	a.retries.plan(&h.HaltedCommand, h.Limits != a.processLimits())
	a.changed()
	halted := engine.ErrMaybe.Because("the machine is halted at %s: the command may have happened, or may once the halt is resolved", h.What())
	a.pending.FailUnless(halted, func(c *pending.Call) bool { return c.Control == codec.ControlDecision }) // scanForDecisions answers those
	a.progress.Interrupt(engine.ErrHalted)
}

// resumeHalted lets a halted machine continue once the group has decided about the
// command, or a retry is due. It returns false until then.
func (a *applier) resumeHalted() bool {
	if err := a.scanForDecisions(); err != nil {
		a.machineLost(err)
		return false
	}
	if !a.poison.Released() && !a.retryIfDue() {
		return false
	}
	a.replayTo = max(a.replayTo, a.queue.Committed())
	a.handle.On(life.Resumed)
	return true
}

// scanForDecisions looks for decisions in the committed entries that are not applied yet. It
// answers the decisions' proposers. The decision comes after the command in the log, and a halted
// machine stops before the command. So a decision takes effect as soon as it is committed,
// not when it is applied.
func (a *applier) scanForDecisions() error {
	from := max(a.scannedTo, a.at) + 1
	if from > a.queue.Committed() {
		return nil
	}
	next, err := a.source.scan(from, func(e *engine.Entry) bool {
		a.readDecisionEntry(e)
		a.skips.decider.Observe(e)
		return true
	})
	a.scannedTo = next - 1
	if err != nil {
		return fmt.Errorf("search the log from %d for decisions: %w", next, err)
	}
	return nil
}

func (a *applier) readDecisionEntry(e *engine.Entry) {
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
	if refusal := a.poison.Record(s, e.Position); h.Origin == a.origin {
		a.pending.Complete(h.Ref, service.Receipt{}, refusal)
	}
}
