package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/budget"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/framework/replica/internal/instance"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// If both versions have fsm.TakeOver, an upgrade copies nothing: the new version, the heir, goes on with the files of the old
// one. The log's entries and the state afterwards are those of upgrade.go, so each replica chooses its way by itself.
//
//	ExpectUpgrade   the heir starts and surveys the files, while commands go on
//	the upgrade     commands wait; the old version captures its state, and the heir migrates in a transaction
//	commit          the directory gets a name of no version, the heir commits, and the directory gets the heir's name
//	abort           the heir is closed, and only then does the old version go on
//
// "Why a takeover is safe" in DESIGN.md has the argument.

// An heir is a successor to which the applier's machine has offered its files. The channel "done" is closed first when
// it has started, and again when it has migrated.
type heir struct {
	*successor
	isTaken bool // by an upgrade, which will dismiss it
	before  *capturedMachine
}

// mayWrite reports whether the heir can have a transaction on the files.
func (h *heir) mayWrite() bool { return h.before != nil }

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

// ExpectUpgrade starts the machine to which the group is about to change, so that commands need not wait for that. It
// returns when the machine is ready or has failed, or when ctx ends. An upgrade works without it, so it has no error.
// The machine is closed again unless the upgrade comes soon.
func (g *Group) ExpectUpgrade(ctx context.Context, machine string) {
	progress, hide := g.trials.Add(machine) // a survey of large files outlasts the patience of a command that sees nothing
	defer hide()
	progress.Enter("starting the new version beside the old one")
	returned, started, began := make(chan struct{}), make(chan (<-chan struct{}), 1), time.Now()
	defer close(returned)
	g.a.queue.Do(func(a *applier) {
		defer close(started)
		if a == nil || a.machine == nil || machine == a.st.active.Name || !instance.CanPassFiles(&a.opened) || a.heir != nil && a.heir.isTaken {
			return
		}
		h, err := a.heirFor(machine)
		if err != nil {
			a.machineLost(err)
			return
		}
		started <- h.done
		a.closing.Go(func() {
			<-returned
			a.expire(h, upgradeTimeoutMin+time.Since(began)) // other members may need longer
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

// expire dismisses an heir for which no upgrade comes.
func (s *shared) expire(h *heir, after time.Duration) {
	select {
	case <-h.job.Context().Done():
	case <-time.After(after):
		s.queue.Do(func(a *applier) {
			if a == nil || a.heir != h || h.isTaken {
				return
			}
			if err := a.dismissHeir(); err != nil {
				a.machineLost(err)
			}
		})
	}
}

// heirFor returns the heir that runs a machine, and starts it if there is none. An error means that the old machine is lost.
func (a *applier) heirFor(machine string) (*heir, error) {
	if a.heir != nil && a.heir.active.Name == machine && !a.heir.hasEnded() {
		return a.heir, nil
	}
	if err := a.dismissHeir(); err != nil {
		return nil, err
	}
	if err := a.takeOverStep(a.opened, fsm.TakeOverRequest{Step: fsm.OfferFiles}); err != nil {
		return nil, lostIn("offer its files", err)
	}
	h := &heir{successor: newSuccessor(a.launcher.Begin(a.ctx, budget.Takeover), statefile.ActiveMachine{Name: machine})}
	a.heir, h.onlyStarts = h, true
	name, files := a.opened.Name, a.machineDir
	go func() {
		defer close(h.done)
		h.err = h.start(name, files)
		if h.err != nil && h.Instance != nil {
			h.Close() // it has changed nothing
		}
	}()
	return h, nil
}

// hasEnded reports whether the heir's process has died while it waited.
func (h *heir) hasEnded() bool {
	select {
	case <-h.done:
	default:
		return false
	}
	if h.err != nil {
		return false
	}
	select {
	case <-h.Opened.Lost:
		return true
	default:
		return false
	}
}

func (h *heir) start(name, files string) (err error) {
	if h.Instance, err = h.job.Start(instance.Spec{Version: h.active.Name, Succeeds: name}); err != nil {
		return err
	}
	if !instance.CanPassFiles(&h.Opened) {
		return errMustCopy
	}
	_, err = h.Opened.TakeOver(h.job.Context(), fsm.TakeOverRequest{Step: fsm.SurveyFiles, Dir: files})
	return err
}

// takeOverStep is a call for which the applier waits.
func (a *applier) takeOverStep(of fsm.Opened, r fsm.TakeOverRequest) error {
	a.handle.BeginCall(time.Now(), a.at)
	defer a.handle.EndCall()
	_, err := of.TakeOver(a.ctx, r)
	return err
}

// dismissHeir closes the heir, if there is one, and gives the files back to the machine. An error means that this is lost.
func (a *applier) dismissHeir() error {
	if a.heir == nil {
		return nil
	}
	a.closeHeir()
	if err := a.takeOverStep(a.opened, fsm.TakeOverRequest{Step: fsm.KeepFiles}); err != nil {
		return lostIn("keep its files", err)
	}
	return nil
}

// closeHeir returns when the heir, if there is one, can no longer write.
func (a *applier) closeHeir() {
	h := a.heir
	if a.heir = nil; h == nil {
		return
	}
	if !h.mayWrite() {
		a.discardSuccessor(h.successor)
		return
	}
	h.job.Cancel()
	select {
	case <-h.done:
	case <-time.After(fsmhandle.QueryGrace): // its call hangs, so it has certainly reached the machine
	}
	_ = h.Stop()
	h.before.Release()
	a.closing.Go(h.job.End)
}

// passFiles is an upgrade by a takeover. It returns errMustCopy if the old machine has its files, and the upgrade is still to be done.
func (a *applier) passFiles(ahead *outcomeScanner, up pendingUpgrade, outcome upgradeOutcome) (_ upgradeOutcome, err error) {
	defer func() {
		if err != nil && err != errMustCopy {
			a.failedTakeOver = up.At // the next try copies. The heir is closed with the machine
		} else if lost := a.dismissHeir(); lost != nil {
			err = lost
		}
	}()
	h, err := a.heirFor(up.Machine)
	if err != nil {
		return outcome, err
	}
	h.isTaken = true
	if outcome, err = a.awaitUpgradeOutcome(ahead, up, h.successor, outcome); err != nil || outcome == outcomeAbort {
		return outcome, err
	}
	if h.err == nil {
		if err := a.migrateInPlace(h, up.At, outcome == outcomePending); err != nil {
			return outcome, err
		}
		if outcome, err = a.awaitUpgradeOutcome(ahead, up, h.successor, outcome); err != nil || outcome == outcomeAbort {
			return outcome, err
		}
	}
	if h.err != nil {
		a.log.Info("the new machine gets a copy of the state", "machine", up.Machine, "because", h.err)
		return outcome, errMustCopy
	}
	return outcome, a.inherit(h)
}

// migrateInPlace captures the old machine's state, and lets the heir begin its transaction. An error means that the old
// machine is lost. Without migrations the state is one that the old machine has made, and the trial has judged such a one.
func (a *applier) migrateInPlace(h *heir, since engine.Position, check bool) error {
	w, _, err := a.snapshots.capture(a.ctx, true)
	if a.machine == nil {
		a.lostInHandover = since
		return err
	}
	if h.onlyStarts, h.err = false, err; err != nil {
		return nil
	}
	h.active.Since, h.state, h.done = since, w.Info, make(chan struct{})
	h.before = &capturedMachine{Machine: a.machine, state: w.Machine}
	files := a.machineDir
	go func() {
		defer close(h.done)
		h.err = h.migrate(a.shared, files, check)
	}()
	return nil
}

// migrate runs the new steps in a transaction that stays open. The log says for what commands have waited.
func (h *heir) migrate(s *shared, files string, check bool) error {
	began := time.Now()
	migrated, err := h.Opened.TakeOver(h.job.Context(), fsm.TakeOverRequest{Step: fsm.PrepareTakeOver, Dir: files})
	if err != nil || !migrated {
		return err
	}
	steps := time.Since(began)
	if check {
		err = script.Player{Machine: h.Machine, Opened: h.Opened}.Check(h.job.Context(), fsm.Step{})
	}
	s.log.Info("the new machine has run its steps", "machine", h.active.Name, "steps", steps, "invariant", time.Since(began)-steps)
	return err
}

// inherit commits the heir's transaction, and makes it the machine. After an error the old machine is lost.
func (a *applier) inherit(h *heir) error {
	a.handle.Supersede()
	if m, ok := a.machine.(readerOwner); ok {
		m.EndReaders()
	}
	dir, err := a.launcher.Dirs.Pass(a.machineDir, h.active, func() error {
		return a.takeOverStep(h.Opened, fsm.TakeOverRequest{Step: fsm.CommitTakeOver, Host: a.hostBytes(a.at)})
	})
	if err == nil {
		err = a.takeOverStep(h.Opened, fsm.TakeOverRequest{Step: fsm.MoveIn, Dir: dir})
	}
	if err != nil {
		return fmt.Errorf("%w: the group has switched to machine %s, which could not take over the files here: %w", fsm.ErrLost, h.active.Name, err)
	}
	a.heir = nil
	a.activate(h.successor, dir, h.before)
	a.closing.Go(h.job.End)
	return nil
}

// readerOwner is implemented by machines in another process.
type readerOwner interface {
	// EndReaders ends the further processes that answer the machine's queries. Later queries may fail.
	EndReaders()
}

// askHeir asks the i-th query again, once a superseded machine has been replaced or closed.
func (b *readBatch) askHeir(i int, old *fsmhandle.Ref) {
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

// takesOver reports whether the upgrade at a position is to try a takeover.
func (a *applier) takesOver(to codec.Successor, at engine.Position) bool {
	return !to.Replays && instance.CanPassFiles(&a.opened) && a.failedTakeOver != at
}
