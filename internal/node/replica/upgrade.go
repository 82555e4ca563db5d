package replica

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// A group switches to another state machine at one place of its log, in two steps.
//
// When a replica reaches a codec.ControlUpgrade entry, it captures its state, starts the new
// state machine beside the old one and restores the state into it. Commands wait meanwhile; the
// old state machine serves queries. Each replica reports in its status whether its new state machine
// is ready. The leader then proposes a codec.ControlUpgradeOutcome (upgrade_lead.go): commit if a
// majority is ready, abort if no majority can become ready in time. In the log, the outcome
// comes after the waiting commands, so replicas scan ahead for it. The first outcome
// counts.
//
// So either all replicas switch at the same command number or none does, and no result
// of the new state machine is ever revoked. Three rules ensure this:
//   - A replica continues after the upgrade only once it has read the outcome in the log. So a
//     replica that replays the log, or was down, does the same as the other replicas.
//   - If the outcome is commit and the replica cannot start the new state machine, the replica
//     stays at the upgrade with its state machine down, and tries again.
//   - Every snapshot names the active state machine. So a replica that starts from an older
//     snapshot runs the old state machine up to the upgrade, and a replica that starts from a
//     newer snapshot runs the new state machine at once.
//
// The entry names the state machine and the history on which the new state machine was tried. If the group has
// others at that place, no replica gets ready. So such an upgrade too has an outcome in the log, and
// those who only read the log need no second rule.

// upgradeOutcome is whether the group switches state machines.
type upgradeOutcome uint8

const (
	outcomePending upgradeOutcome = iota
	outcomeCommit
	outcomeAbort
)

// pendingUpgrade is an upgrade that has no outcome yet, and the time that replicas have to
// prepare for it.
type pendingUpgrade struct {
	service.UpgradeStatus
	timeout time.Duration
	seed    fsm.Seed
}

func (u *pendingUpgrade) status() *service.UpgradeStatus {
	if u == nil {
		return nil
	}
	return &u.UpgradeStatus
}

func encodeUpgrade(to codec.Successor, timeout time.Duration) []byte {
	b := binary.AppendUvarint([]byte{byte(codec.ControlUpgrade)}, uint64(timeout.Milliseconds()))
	return to.Append(b)
}

func encodeUpgradeOutcome(at engine.Position, yes bool) []byte {
	b := binary.LittleEndian.AppendUint64([]byte{byte(codec.ControlUpgradeOutcome)}, uint64(at))
	return append(b, codec.BoolByte(yes))
}

// upgrade acts on a codec.ControlUpgrade. The entry's header is needed to respond to the proposer.
func (a *applier) upgrade(h *codec.Header, d *codec.Decoder, at engine.Position) (refusal, err error) {
	up := pendingUpgrade{timeout: time.Duration(min(d.Uvarint(), uint64(upgradeTimeoutMax.Milliseconds()))) * time.Millisecond}
	to := d.Successor()
	up.At, up.Machine, up.seed = at, to.Machine, to.Seed
	if d.Bad || up.Machine == "" {
		return nil, unknownEntry(at, errUnknownControl)
	}
	if up.Machine == a.st.active.Name {
		return nil, nil // this upgrade is already done
	}
	ahead := outcomeScanner{log: a.source, upgrade: at, next: at + 1}
	untried := a.upgrades.checkBasis(to.TriedOn)
	aborted := cmp.Or(untried, error(engine.ErrNotUpgraded))
	outcome, err := ahead.scan()
	if err != nil || outcome == outcomeAbort {
		return aborted, err
	}
	defer a.pause(service.PauseDeploy)()
	defer a.queue.Notify() // notify again: the wait for the outcome may have consumed a wake-up that was meant for the method "run"
	defer a.upgrading.Store(nil)
	if untried == nil && a.upgrades.triesInPlace(to, at) {
		switch outcome, err = a.upgradeInPlace(&ahead, up, outcome); {
		case err == errMustCopy:
		case err != nil || outcome == outcomeAbort:
			return aborted, err
		default:
			a.serve()
			return nil, nil
		}
	}
	var next *candidate
	if untried != nil && outcome == outcomePending {
		next = a.upgrades.refusedCandidate(untried)
	} else if next, err = a.upgrades.prepare(to, at, outcome == outcomePending); err != nil {
		return nil, err
	}
	if outcome, err = a.upgrades.awaitOutcome(&ahead, up, next, outcome); err != nil || outcome == outcomeAbort {
		a.upgrades.discard(next)
		return aborted, err
	}
	if budget.IsShortage(next.err) { // the others had the space, and what the log has decided is not refused
		if next, err = a.upgrades.prepareDecided(to, at); err != nil {
			return nil, err
		}
	}
	if next.err != nil {
		a.kept.Store(nil)
		a.answerControl(h, nil) // the group has switched, even if this replica has not
		a.upgrades.discard(next)
		return nil, fmt.Errorf("the group has switched to machine %s at position %d, but this replica cannot: %w", up.Machine, at, next.err)
	}
	a.activate(next, next.Dir, nil)
	a.serve()
	return nil, nil
}

// outcomeScanner searches the log after an upgrade for the upgrade's outcome.
type outcomeScanner struct {
	log     logSource
	upgrade engine.Position
	next    engine.Position // the first position not scanned
}

func (s *outcomeScanner) scan() (outcome upgradeOutcome, err error) {
	outcome = outcomePending
	s.next, err = s.log.scan(s.next, func(e *engine.Entry) bool {
		outcome = s.read(e)
		return outcome == outcomePending
	})
	if err != nil {
		return outcomePending, fmt.Errorf("search the log for the outcome of the upgrade at %d: %w", s.upgrade, err)
	}
	return outcome, nil
}

func (s *outcomeScanner) read(e *engine.Entry) upgradeOutcome {
	kind, d := codec.ControlOf(e)
	switch at, commit := engine.Position(d.Uint64()), d.Byte() == 1; {
	case kind != codec.ControlUpgradeOutcome || !d.Ended() || at != s.upgrade:
		return outcomePending
	case commit:
		return outcomeCommit
	}
	return outcomeAbort
}

// activate replaces the state machine by its candidate, which runs in the given directory. The old state machine is closed
// when its state is saved (upgrade_revert.go) and its queries have ended. "before" is nil unless it has passed its files on.
func (a *applier) activate(s *candidate, dir string, before *capturedMachine) {
	a.upgrades.closeInPlace() // of another upgrade, which has not come
	s.Promote(dir)
	old, remove := a.handle.Replace(s.Machine, s.Opened), a.launcher.Dirs.Abandon(a.machineDir)
	previous, kept := a.machine, &keptState{since: s.active.Since, done: make(chan struct{})}
	a.kept.Store(kept)
	a.machineDir, a.machineGotTo = dir, a.at
	a.st.addWriter(a.opened.Version)
	a.machine, a.opened, a.st.active, a.snapshots.unsupported = s.Machine, s.Opened, s.active, false
	a.noteCapabilities()
	a.endUnanswerable(s.active.Since)
	a.stateReplacedAt(s.active.Since)
	a.snapshots.schedule.Urge(s.active.Since) // so that the old state machine is not needed any more
	a.log.Info("another machine has taken over", "machine", s.active.Name, "version", s.Opened.Version, "number", a.st.number)
	a.closing.Go(func() {
		if before != nil {
			previous = before
		}
		if kept.save(a.shared, previous, s.state); before != nil {
			before.Release()
		}
		a.closeHeld(old)
		remove()
	})
	a.changed()
}

// A group remembers which versions of its state machine have written its state, so that a leader's trial can refuse to go
// back to one. The list belongs to the state: a restore or a revert replaces it by the backup's. No entry of the log is
// executed differently because of it.

// addWriter is called before another version takes the state over.
func (st *replicatedState) addWriter(version string) {
	if st.level >= level.FormerWriters && st.number > 0 {
		st.writers = st.writers.With(version)
	}
}

// adoptWriters is called when a snapshot or a backup has become the state.
func (st *replicatedState) adoptWriters(info *statefile.Info) {
	if st.writers = info.FormerWriters; info.Number > 0 || info.IsImport() {
		st.addWriter(info.MachineVersion)
	}
}
