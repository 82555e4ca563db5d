package replica

import (
	"errors"
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/poison"
)

// A backup that has passed its trial may still not load: the program was exchanged, the nodes lack the memory, every
// copy of the payload is gone, or the entry is from before level.TriedOn. Such a restore halts the machine as a command
// that crashes it does (halt.go), so the group can decide to skip it, and keeps the state that it had. The error says too
// little about whose fault it is, so the replica also tries again by itself (halt_retry.go).

// A loadFailure is an error of a restore that waiting alone may not mend.
type loadFailure struct{ error }

func (f loadFailure) Unwrap() error { return f.error }

func isLoadFailure(err error) bool {
	_, is := errors.AsType[loadFailure](err)
	return is
}

// noteFailedRestore is called with the state from before the restore, at which the machine may have to halt.
func (a *applier) noteFailedRestore(before replicatedState, at engine.Position, err error) {
	a.st = before
	a.addSkipped() // publishes the list without those of the backup
	if isLoadFailure(err) && !a.life().MustStandAside() {
		a.noteDeath(at, err)
	}
}

// skipRestore is called if the group has skipped something at the position of a restore. It returns no refusal if that
// is only the tick, which tells the restored machine that its sessions have ended.
func (a *applier) skipRestore(at engine.Position) (refusal, err error) {
	switch _, d := a.poison.Action(at); {
	case d.Decided == 0: // only a durable machine's record has said so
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

// machineHasRestored reports whether a durable machine was opened with the restored state, but without the tick that
// follows. Its record then has the position before the restore, so only the number tells.
func (a *applier) machineHasRestored(at engine.Position) bool {
	r, ok := codec.ReadHostRecord(a.opened.Host)
	return ok && a.machineStoredTo == at-1 && r.At == at-1 && r.Number != a.st.number
}

// checkNotSkipped is called when a backup is loaded, and nobody has seen it yet. The group may have decided meanwhile,
// or long before this replay.
func (a *applier) checkNotSkipped(at engine.Position) error {
	if err := a.scanForDecisions(); err != nil {
		return err
	}
	if do, d := a.poison.Action(at); do == poison.Skip && d.Restore {
		return a.undoCommand(d, d.Decided, errRestoredAnyway)
	}
	return nil
}
