package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/pending"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
	"github.com/diarchy/diarchy/storage"
)

// If every state machine dies on the same command, the command is poison. The applier halts its
// state machine before the command until the group has decided to skip the command or to upgrade
// the state machine. Package poison has the rules.

var errHalted = errors.New("the machine is halted")

// historyOfEntry returns the fields Unanswered and InReplay of a service.HaltedCommand, for the entry at a position.
func (cr *crashHandler) historyOfEntry(at engine.Position) (unanswered, inReplay bool) {
	if h := cr.life().Halt(); h != nil && h.Position == at { // this may be from before a restart
		return h.Unanswered, h.InReplay
	}
	var h codec.Header
	_, _ = cr.source.scan(at, func(e *engine.Entry) bool { // without the entry, nothing is claimed
		_, _ = codec.DecodeEntry(e.Data, &h)
		return false
	})
	return h.Origin == cr.origin && cr.acknowledgedTo() < at, at <= cr.audit.endAtOpen
}

// haltAt halts the state machine before a command and saves the command for inspection. Unless the node is to blame or the
// plugin's limits change, no state machine of the same version gets the command again, even after a restart of the node.
func (cr *crashHandler) haltAt(at engine.Position, cause error, notices []fsm.Notice) {
	h := &life.Halt{
		HaltedCommand: service.HaltedCommand{Position: at, Number: cr.st.number + 1, Tick: true, Cause: cause.Error()},
		Incarnation:   cr.cfg.Identity.Incarnation, Machine: cr.opened.Version, Since: time.Now(),
		Tried: cr.guard.Decisions()[at].Decided, Notices: notices, Limits: cr.processLimits(),
	}
	h.NodeFault, h.Unexplained = cr.nodeFault(cause), cr.opened.Process != nil && cr.crashCause(cause) != fsm.ByException
	h.Unanswered, h.InReplay = cr.historyOfEntry(at)
	if cr.audit.OnProbation() {
		h.Newcomer = new(fsmhandle.BuildOf(&cr.opened))
		h.ByNewBuild = h.Tried == 0 && cr.audit.Holds() && at <= cr.audit.endAtOpen
	}
	h.Restore, h.TimedOut = isLoadFailure(cause), errors.Is(cause, fsm.ErrHung)
	var err error
	if entries := cr.batch.entries; len(entries) > 0 {
		h.Number, h.Tick, h.Bytes, h.Caller = entries[0].Index, false, int64(len(entries[0].Data)), entries[0].Caller
		h.File, err = cr.saveCommand(&entries[0])
	}
	if err = errors.Join(err, storage.WriteJSON(cr.dataDir.FS, cr.dataDir.Path(haltFile), h)); err != nil {
		cr.log.Error("the command that the machine dies on could not be saved", "err", err)
	}
	cr.recorder.Blame()
	cr.retries.died(cause)
	cr.setHalt(h)
	cr.log.Error("the machine dies on one command repeatedly and is halted before it", "at", h.What(), "bytes", h.Bytes, "saved", h.File,
		"next", "see 'diarchy group status "+cr.cfg.Identity.Name+"'")
}

// setHalt publishes the command before which the state machine is halted.
func (cr *crashHandler) setHalt(h *life.Halt) {
	cr.guard.SetHalt(poison.Halt{At: h.Position, Version: h.Machine, Tried: h.Tried})
	cr.handle.SetHalt(h)
}

func (cr *crashHandler) saveCommand(e *fsm.Entry) (file string, err error) {
	file = cr.commandFile(e.Index)
	if err := storage.WriteFile(cr.dataDir.FS, file, e.Data); err != nil {
		return "", err
	}
	return cr.dataDir.OSPath(file), nil
}

const (
	haltFile      = "halted.json"
	commandPrefix = "command-"
)

func (s *shared) commandFile(number uint64) string {
	return s.dataDir.Path(fmt.Sprint(commandPrefix, number))
}

// loadHalt loads the halt that was saved before a restart. It ignores the file after a
// recovery from a lost quorum, because the saved position may then belong to another
// command.
func (cr *crashHandler) loadHalt() {
	h := &life.Halt{}
	err := storage.ReadJSON(cr.dataDir.FS, cr.dataDir.Path(haltFile), h)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		cr.log.Warn("cannot read where the machine was halted; it will find out again", "err", err)
	case h.Incarnation == cr.cfg.Identity.Incarnation:
		if h.File != "" {
			h.File = cr.dataDir.OSPath(cr.commandFile(h.Number)) // the directory may have been moved
		}
		cr.setHalt(h)
	}
}

// clearHalt ends the halt. It keeps the file with the command, which may be the command's
// last copy.
func (cr *crashHandler) clearHalt() {
	cr.guard.SetHalt(poison.Halt{})
	cr.handle.SetHalt(nil)
	cr.retries.end()
	cr.changed()
	if err := cr.dataDir.FS.Remove(cr.dataDir.Path(haltFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		cr.log.Warn("remove the record of the halt", "err", err)
	}
}

// clearHaltIfCovered ends the halt if the new state machine's state already includes the effect of the
// command on which the previous state machine died.
func (cr *crashHandler) clearHaltIfCovered() {
	if h := cr.life().Halt(); h != nil && h.Position <= cr.at {
		cr.clearHalt()
	}
	cr.guard.StartAt(cr.at)
}

// enterHalted reports the halt, and fails the callers that wait for the state machine.
func (cr *crashHandler) enterHalted() {
	h := cr.life().Halt()
	what := h.What()
	if !h.Tick {
		what += fmt.Sprintf(" (%d bytes", h.Bytes)
		if h.File != "" {
			what += ", saved in " + h.File
		}
		what += ")"
	}
	cr.handle.OnBecause(life.ReachedHalt, fmt.Errorf("it dies on %s: %s", what, h.Cause))
	cr.queue.FallBehind()
	cr.retries.plan(&h.HaltedCommand, h.Limits != cr.processLimits())
	cr.changed()
	halted := engine.ErrMaybe.Because("the machine is halted at %s: the command may have happened, or may once the halt is resolved", h.What())
	cr.pending.FailUnless(halted, func(c *pending.Call) bool { return c.Control == codec.ControlDecision }) // scanForDecisions completes those
	cr.progress.Interrupt(engine.ErrHalted)
}

// resumeHalted lets a halted state machine continue once the group has decided about the
// command, or a retry is due. It returns false until then.
func (a *applier) resumeHalted() bool {
	if err := a.crashes.scanForDecisions(); err != nil {
		a.machineLost(err)
		return false
	}
	if !a.crashes.guard.Released() {
		if !a.crashes.retryIfDue() {
			return false
		}
		a.backoff = 0 // retries have their own backoff, during which a state machine serves stale reads
	}
	a.replayTo = max(a.replayTo, a.queue.Committed())
	a.handle.On(life.Resumed)
	return true
}

// A backup that has passed its trial may still not load: the build was replaced, the nodes lack the memory, every
// copy of the payload is gone, or the entry is from before level.TriedOn. Such a restore halts the state machine as a command
// that crashes it does, so the group can decide to skip it, and keeps the state that it had. The error says too
// little about whose fault it is, so the replica also tries again automatically (crash_retry.go).

// A loadFailure is an error of a restore that waiting alone may not repair.
type loadFailure struct{ error }

func (f loadFailure) Unwrap() error { return f.error }

func isLoadFailure(err error) bool {
	_, is := errors.AsType[loadFailure](err)
	return is
}

// noteFailedRestore is called with the state from before the restore, at which the state machine may have to halt.
func (a *applier) noteFailedRestore(before replicatedState, at engine.Position, err error) {
	a.st = before
	a.addSkipped() // publishes the list without those of the backup
	if isLoadFailure(err) && !a.life().MustStandAside() {
		a.crashes.noteDeath(at, err)
	}
}

// skipRestore is called if the group has skipped something at the position of a restore. It returns no refusal if that
// is only the tick, which tells the restored state machine that its sessions have ended.
func (a *applier) skipRestore(at engine.Position) (refusal, err error) {
	switch _, d := a.crashes.guard.Action(at); {
	case d.Decided == 0: // only a durable state machine's record has said so
		return nil, fmt.Errorf("the decision about the restore at position %d is not known to be committed yet", at)
	case !d.Restore:
		return nil, nil
	case a.machineHasRestored(at):
		return nil, a.undoCommand(d, d.Decided, errRestoredAnyway)
	}
	if a.isNew(at) {
		a.log.Warn("restore skipped", "before", a.st.number+1)
	}
	return engine.ErrInvalid.Because("the backup could not be loaded, and the group has skipped the restore; nothing was restored"), nil
}

var errRestoredAnyway = errors.New("this replica has loaded a backup whose restore the group has skipped")

// machineHasRestored reports whether a durable state machine was opened with the restored state, but without the tick that
// follows. Its record then has the position before the restore, so only the number tells.
func (a *applier) machineHasRestored(at engine.Position) bool {
	r, ok := codec.ReadHostRecord(a.opened.Host)
	return ok && a.machineStoredTo == at-1 && r.At == at-1 && r.Number != a.st.number
}

// checkNotSkipped is called when a backup is loaded, and nobody has seen it yet. The group may have decided meanwhile,
// or long before this replay.
func (a *applier) checkNotSkipped(at engine.Position) error {
	if err := a.crashes.scanForDecisions(); err != nil {
		return err
	}
	if do, d := a.crashes.guard.Action(at); do == poison.Skip && d.Restore {
		return a.undoCommand(d, d.Decided, errRestoredAnyway)
	}
	return nil
}
