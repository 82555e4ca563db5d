package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// If both versions have fsm.TakeOver, an upgrade copies nothing: the new version, the candidate, goes on with the files of
// the old one. The log's entries and the state afterwards are those of upgrade.go, so each replica chooses for itself.
//
//	ExpectUpgrade   the candidate starts and surveys the files, while commands go on
//	the upgrade     commands wait; the old version captures its state, and the candidate migrates in a transaction
//	commit          the directory gets a name of no version, the candidate commits, and the directory gets the candidate's name
//	abort           the candidate is closed, and only then does the old version go on
//
// "Why a takeover is safe" in DESIGN.md has the argument.

// An inPlaceCandidate is a candidate to which the running state machine has offered its files. The channel "done" is closed first
// when it has started, and again when it has migrated.
type inPlaceCandidate struct {
	*candidate
	isTaken bool // by an upgrade, which will abort or commit it
	before  *capturedMachine
}

// mayWrite reports whether the candidate can have a transaction on the files.
func (next *inPlaceCandidate) mayWrite() bool { return next.before != nil }

// A capturedMachine stands for one whose files another has changed. Its only snapshot is the one that was taken before.
type capturedMachine struct {
	fsm.Machine
	state    fsm.Snapshot
	released sync.Once
}

func (m *capturedMachine) Snapshot(context.Context) (fsm.Snapshot, error) { return m, nil }
func (m *capturedMachine) WriteTo(w io.Writer) (int64, error)             { return m.state.WriteTo(w) }
func (m *capturedMachine) Release()                                       { m.released.Do(m.state.Release) }

// errMustCopy is no failure: the upgrade goes on with a copy of the state.
var errMustCopy = errors.New("the new machine cannot take over the files")

// MayTakeOver reports whether [Group.ExpectUpgrade] is worth calling before Commit.
func (t Trial) MayTakeOver(g *Group) bool {
	o, _ := g.a.handle.OpenedAs()
	return !t.Replay && instance.CanPassFiles(&o)
}

// ExpectUpgrade starts the state machine to which the group is about to change, so that commands need not wait for that. It
// returns when the state machine is ready or has failed, or when ctx ends. An upgrade works without it, so it has no error.
// The state machine is closed again unless the upgrade comes soon.
func (g *Group) ExpectUpgrade(ctx context.Context, machine string) {
	progress, hide := g.trials.Add(machine) // a survey of large files can take longer than the CLI waits without progress
	defer hide()
	progress.Enter("starting the new version beside the old one")
	returned, started, began := make(chan struct{}), make(chan (<-chan struct{}), 1), time.Now()
	defer close(returned)
	g.a.queue.Do(func(a *applier) {
		defer close(started)
		if a == nil || a.machine == nil || machine == a.st.active.Name || !instance.CanPassFiles(&a.opened) || a.upgrades.inPlace != nil && a.upgrades.inPlace.isTaken {
			return
		}
		next, err := a.upgrades.inPlaceCandidateFor(machine)
		if err != nil {
			a.machineLost(err)
			return
		}
		started <- next.done
		a.closing.Go(func() {
			<-returned
			a.expire(next, upgradeTimeoutMin+time.Since(began)) // other members may need longer
		})
	})
	select {
	case done := <-started:
		if done != nil {
			select {
			case <-done:
			case <-ctx.Done():
			}
		}
	case <-ctx.Done():
	}
}

// expire aborts a candidate for which no upgrade comes.
func (s *shared) expire(next *inPlaceCandidate, after time.Duration) {
	select {
	case <-next.job.Context().Done():
	case <-time.After(after):
		s.queue.Do(func(a *applier) {
			if a == nil || a.upgrades.inPlace != next || next.isTaken {
				return
			}
			if err := a.upgrades.abortInPlace(); err != nil {
				a.machineLost(err)
			}
		})
	}
}

// inPlaceCandidateFor returns the candidate that runs a state machine, and starts it if there is none. An error means that
// the old state machine is lost.
func (u *upgrader) inPlaceCandidateFor(machine string) (*inPlaceCandidate, error) {
	if u.inPlace != nil && u.inPlace.active.Name == machine && !u.inPlace.hasEnded() {
		return u.inPlace, nil
	}
	if err := u.abortInPlace(); err != nil {
		return nil, err
	}
	if err := u.takeOverStep(u.opened, fsm.TakeOverRequest{Step: fsm.OfferFiles}); err != nil {
		return nil, lostIn("offer its files", err)
	}
	next := &inPlaceCandidate{candidate: newCandidate(u.launcher.Begin(u.ctx, budget.Takeover), statefile.ActiveMachine{Name: machine})}
	u.inPlace, next.onlyStarts = next, true
	name, files := u.opened.Name, u.machineDir
	go func() {
		defer close(next.done)
		next.err = next.start(name, files)
		if next.err != nil && next.Instance != nil {
			next.Close() // it has changed nothing
		}
	}()
	return next, nil
}

// hasEnded reports whether the candidate's process has died while it waited.
func (next *inPlaceCandidate) hasEnded() bool {
	select {
	case <-next.done:
	default:
		return false
	}
	if next.err != nil {
		return false
	}
	select {
	case <-next.Opened.Lost:
		return true
	default:
		return false
	}
}

func (next *inPlaceCandidate) start(name, files string) (err error) {
	if next.Instance, err = next.job.Start(instance.Spec{Version: next.active.Name, Succeeds: name, Predecessor: files}); err != nil {
		return err
	}
	if !instance.CanPassFiles(&next.Opened) {
		return errMustCopy
	}
	_, err = next.Opened.TakeOver(next.job.Context(), fsm.TakeOverRequest{Step: fsm.SurveyFiles, Dir: files})
	return err
}

// takeOverStep is a call for which the applier waits.
func (u *upgrader) takeOverStep(of fsm.Opened, r fsm.TakeOverRequest) error {
	u.handle.BeginCall(time.Now(), u.at)
	defer u.handle.EndCall()
	_, err := of.TakeOver(u.ctx, r)
	return err
}

// abortInPlace closes the candidate, if there is one, and gives the files back to the state machine. An error means that
// this is lost.
func (u *upgrader) abortInPlace() error {
	if u.inPlace == nil {
		return nil
	}
	u.closeInPlace()
	if err := u.takeOverStep(u.opened, fsm.TakeOverRequest{Step: fsm.KeepFiles}); err != nil {
		return lostIn("keep its files", err)
	}
	return nil
}

// closeInPlace returns when the candidate, if there is one, can no longer write.
func (u *upgrader) closeInPlace() {
	next := u.inPlace
	if u.inPlace = nil; next == nil {
		return
	}
	if !next.mayWrite() {
		u.discard(next.candidate)
		return
	}
	next.job.Cancel()
	select {
	case <-next.done:
	case <-time.After(fsmhandle.QueryGrace): // its call hangs, so it has certainly reached the state machine
	}
	_ = next.Stop()
	next.before.Release()
	u.closing.Go(next.job.End)
}

// upgradeInPlace is an upgrade by a takeover. It returns errMustCopy if the old state machine has its files, and the
// upgrade is still to be done.
func (a *applier) upgradeInPlace(ahead *outcomeScanner, up pendingUpgrade, outcome upgradeOutcome) (_ upgradeOutcome, err error) {
	defer func() {
		if err != nil && err != errMustCopy {
			a.upgrades.failedInPlaceAt = up.At // the next try copies. The candidate is closed with the state machine
		} else if lost := a.upgrades.abortInPlace(); lost != nil {
			err = lost
		}
	}()
	next, err := a.upgrades.inPlaceCandidateFor(up.Machine)
	if err != nil {
		return outcome, err
	}
	next.isTaken, next.active.Seed = true, up.seed
	if outcome, err = a.upgrades.awaitOutcome(ahead, up, next.candidate, outcome); err != nil || outcome == outcomeAbort {
		return outcome, err
	}
	if next.err == nil {
		if err := a.upgrades.migrateInPlace(next, up.At, outcome == outcomePending); err != nil {
			return outcome, err
		}
		if outcome, err = a.upgrades.awaitOutcome(ahead, up, next.candidate, outcome); err != nil || outcome == outcomeAbort {
			return outcome, err
		}
	}
	if next.err != nil {
		a.log.Info("the new machine gets a copy of the state", "machine", up.Machine, "because", next.err)
		return outcome, errMustCopy
	}
	return outcome, a.commitInPlace(next)
}

// migrateInPlace captures the old state machine's state, and lets the candidate begin its transaction. An error means that
// the old state machine is lost. Without migrations the state is one that the old state machine has made, and the trial
// has judged such a one.
func (u *upgrader) migrateInPlace(next *inPlaceCandidate, since engine.Position, check bool) error {
	w, _, err := u.snapshots.capture(u.ctx, true)
	if u.machine == nil {
		u.lostInCaptureAt = since
		return err
	}
	if next.onlyStarts, next.err = false, err; err != nil {
		return nil
	}
	next.active.Since, next.state, next.done = since, w.Info, make(chan struct{})
	next.before = &capturedMachine{Machine: u.machine, state: w.Machine}
	files := u.machineDir
	go func() {
		defer close(next.done)
		next.err = next.migrate(u.shared, files, check)
	}()
	return nil
}

// migrate runs the new steps in a transaction that stays open. The log says for what commands have waited.
func (next *inPlaceCandidate) migrate(s *shared, files string, check bool) error {
	began := time.Now()
	migrated, err := next.Opened.TakeOver(next.job.Context(), fsm.TakeOverRequest{Step: fsm.PrepareTakeOver, Dir: files})
	if err != nil || !migrated {
		return err
	}
	steps := time.Since(began)
	if check {
		err = script.Player{Machine: next.Machine, Opened: next.Opened}.Check(next.job.Context(), fsm.Step{})
	}
	s.log.Info("the new machine has run its steps", "machine", next.active.Name, "steps", steps, "invariant", time.Since(began)-steps)
	return err
}

// commitInPlace commits the candidate's transaction, and makes it the state machine. After an error the old state machine
// is lost.
func (a *applier) commitInPlace(next *inPlaceCandidate) error {
	a.handle.Supersede()
	if m, ok := a.machine.(readerOwner); ok {
		m.EndReaders()
	}
	dir, err := a.launcher.Dirs.Pass(a.machineDir, next.active, func() error {
		return a.upgrades.takeOverStep(next.Opened, fsm.TakeOverRequest{Step: fsm.CommitTakeOver, Host: a.hostBytes(a.at)})
	})
	if err == nil {
		err = a.upgrades.takeOverStep(next.Opened, fsm.TakeOverRequest{Step: fsm.MoveIn, Dir: dir})
	}
	if err != nil {
		return fmt.Errorf("%w: the group has switched to machine %s, which could not take over the files here: %w", fsm.ErrLost, next.active.Name, err)
	}
	a.upgrades.inPlace = nil
	a.activate(next.candidate, dir, next.before)
	a.closing.Go(next.job.End)
	return nil
}

// readerOwner is implemented by state machines in another process.
type readerOwner interface {
	// EndReaders ends the further processes that serve the state machine's queries. Later queries may fail.
	EndReaders()
}

// askNewVersion asks the i-th query again, once a superseded state machine has been replaced or closed.
func (b *readBatch) askNewVersion(i int, old *fsmhandle.Ref) {
	alone := b.only(i)
	for {
		changed := b.g.a.handle.WhileCurrent(old)
		if changed == nil {
			alone.ask()
			return
		}
		select {
		case <-changed:
		case <-b.ctx.Done():
			alone.fail(engine.ErrDeadline.Because("another version is taking over from the machine: %v", b.ctx.Err()))
			return
		}
	}
}

// triesInPlace reports whether the upgrade at a position is to try a takeover.
func (u *upgrader) triesInPlace(to codec.Successor, at engine.Position) bool {
	return !to.Replays && instance.CanPassFiles(&u.opened) && u.failedInPlaceAt != at
}
