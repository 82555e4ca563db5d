package replica

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/budget"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/instance"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// A group switches to another machine at one place of its log, in two steps.
//
// When a replica reaches a codec.ControlUpgrade entry, it captures its state, starts the new
// machine beside the old one and restores the state into it. Commands wait meanwhile; the
// old machine answers queries. Each replica reports in its status whether its new machine
// is ready. The leader then proposes a codec.ControlUpgradeOutcome (upgrade_lead.go): commit if a
// majority is ready, abort if no majority can become ready in time. In the log, the outcome
// comes after the waiting commands, so replicas scan ahead for it. The first outcome
// counts.
//
// So either all replicas switch at the same command number or none does, and no result
// of the new machine is ever revoked. Three rules ensure this:
//   - A replica continues after the upgrade only once it has read the outcome in the log. So a
//     replica that replays the log, or was down, does the same as the other replicas.
//   - If the outcome is commit and the replica cannot start the new machine, the replica
//     stays at the upgrade with its machine down, and tries again.
//   - Every snapshot contains a.st.active. So a replica that starts from an older
//     snapshot runs the old machine up to the upgrade, and a replica that starts from a
//     newer snapshot runs the new machine at once.
//
// The entry names the machine and the history on which the new machine was tried. If the group has
// others at that place, no replica gets ready. So such an upgrade too has an outcome in the log, and
// those who only read the log need no second rule.

// upgradeOutcome is whether the group switches machines.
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

// upgrade acts on a codec.ControlUpgrade. The entry's header is needed to answer the proposer.
func (a *applier) upgrade(h *codec.Header, d *codec.Decoder, at engine.Position) (refusal, err error) {
	up := pendingUpgrade{timeout: time.Duration(min(d.Uvarint(), uint64(upgradeTimeoutMax.Milliseconds()))) * time.Millisecond}
	to := d.Successor()
	up.At, up.Machine = at, to.Machine
	if d.Bad || up.Machine == "" {
		return nil, unknownEntry(at, errUnknownControl)
	}
	if up.Machine == a.st.active.Name {
		return nil, nil // this upgrade is already done
	}
	ahead := outcomeScanner{log: a.source, upgrade: at, next: at + 1}
	untried := a.checkBasis(to.TriedOn)
	aborted := cmp.Or(untried, error(engine.ErrNotUpgraded))
	outcome, err := ahead.scan()
	if err != nil || outcome == outcomeAbort {
		return aborted, err
	}
	defer a.pause(service.PauseDeploy)()
	defer a.queue.Notify() // notify again: the wait for the outcome may have consumed a wake-up that was meant for the method "run"
	defer a.upgrading.Store(nil)
	if untried == nil && a.takesOver(to, at) {
		switch outcome, err = a.passFiles(&ahead, up, outcome); {
		case err == errMustCopy:
		case err != nil || outcome == outcomeAbort:
			return aborted, err
		default:
			a.serve()
			return nil, nil
		}
	}
	var next *successor
	if untried != nil && outcome == outcomePending {
		next = a.refusedSuccessor(untried)
	} else if next, err = a.prepareSuccessor(to, at, outcome == outcomePending); err != nil {
		return nil, err
	}
	if outcome, err = a.awaitUpgradeOutcome(&ahead, up, next, outcome); err != nil || outcome == outcomeAbort {
		a.discardSuccessor(next)
		return aborted, err
	}
	if budget.IsShortage(next.err) { // the others had the space, and what the log has decided is not refused
		if next, err = a.decidedSuccessor(to, at); err != nil {
			return nil, err
		}
	}
	if next.err != nil {
		a.kept.Store(nil)
		a.answerControl(h, nil) // the group has switched, even if this replica has not
		a.discardSuccessor(next)
		return nil, fmt.Errorf("the group has switched to machine %s at position %d, but this replica cannot: %w", up.Machine, at, next.err)
	}
	a.activate(next, next.Dir, nil)
	a.serve()
	return nil, nil
}

// decidedSuccessor prepares a machine to which the group has switched, and returns when that is ready or has failed.
func (a *applier) decidedSuccessor(to codec.Successor, since engine.Position) (*successor, error) {
	next, err := a.prepareSuccessor(to, since, false)
	if err != nil {
		return nil, err
	}
	up := pendingUpgrade{UpgradeStatus: service.UpgradeStatus{At: since, Machine: to.Machine}}
	if _, err := a.awaitUpgradeOutcome(nil, up, next, outcomeCommit); err != nil {
		a.discardSuccessor(next)
		return nil, err
	}
	return next, nil
}

// checkBasis returns an error if the group's state is no longer of the kind on which a successor was tried.
func (a *applier) checkBasis(tried *codec.Basis) error {
	const again = "nothing was changed. Upgrade again, which tries the machine on the present state"
	switch {
	case tried == nil:
	case tried.Machine != a.st.active.Name:
		return engine.ErrNotUpgraded.Because("the group has changed to machine %s since the trial; %s", a.st.active.Name, again)
	case tried.History != a.history:
		return engine.ErrNotUpgraded.Because("the group was restored or recovered since the trial; %s", again)
	}
	return nil
}

// awaitUpgradeOutcome returns the outcome of an upgrade from the log. After a commit
// it also waits until this replica's new machine is ready or has failed. It does not wait beyond the end of a mere start.
func (a *applier) awaitUpgradeOutcome(ahead *outcomeScanner, up pendingUpgrade, next *successor, outcome upgradeOutcome) (upgradeOutcome, error) {
	prepared := next.done
	show := func() {
		var now *pendingUpgrade
		if outcome == outcomePending {
			now = new(up) // a copy, because other goroutines read it
		}
		a.upgrading.Store(now)
		a.changed()
	}
	for show(); outcome == outcomePending || outcome == outcomeCommit && prepared != nil; {
		select {
		case <-a.queue.Wake():
			a.runJobs(a.queue.TakeJobs())
			if a.machine == nil && prepared != nil { // in the capture for instance.ErrNeedsRows
				a.lostInHandover = up.At
			}
			if a.machine == nil || a.queue.Installed() > a.at {
				return outcome, fmt.Errorf("%w: its state was replaced while machine %s was being prepared", fsm.ErrLost, up.Machine)
			}
		case <-prepared:
			if prepared = nil; next.onlyStarts {
				return outcome, nil
			}
			if up.Ready = next.err == nil; next.err != nil {
				up.Err = next.err.Error()
				a.log.Warn("the new machine cannot take over here", "machine", up.Machine, "err", next.err)
			}
			show()
		case <-a.ctx.Done():
			return outcome, a.ctx.Err()
		}
		if outcome != outcomePending {
			continue
		}
		var err error
		if outcome, err = ahead.scan(); err != nil {
			return outcome, err
		} else if outcome != outcomePending {
			next.job.Release() // the budget has no more say
			show()
		}
	}
	return outcome, nil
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

// successor is a new machine that is being prepared with the state of the old one. Its
// fields belong to the preparing goroutine until the channel "done" is closed.
type successor struct {
	*instance.Instance // nil until it has started
	job                *instance.Job
	active             statefile.ActiveMachine
	state              statefile.Info // of the state that it takes over from the old machine; zero after a replay
	err                error
	done               chan struct{}
	// onlyStarts belongs to the applier. It says that the machine has yet to get a state when "done" is closed.
	onlyStarts bool
}

func newSuccessor(job *instance.Job, active statefile.ActiveMachine) *successor {
	return &successor{job: job, active: active, done: make(chan struct{})}
}

// refusedSuccessor is one that has failed before it was started.
func (a *applier) refusedSuccessor(why error) *successor {
	s := newSuccessor(a.launcher.Begin(a.ctx, budget.Upgrade), statefile.ActiveMachine{})
	s.finish(why)
	return s
}

// finish ends a preparation by a copy. One that lacks memory or disk frees them at once, because the outcome can take long.
func (s *successor) finish(err error) {
	s.err = s.job.Blame(err)
	s.job.Release()
	if budget.IsShortage(s.err) {
		s.Instance = nil
		s.job.End()
	}
	close(s.done)
}

// discardSuccessor stops the preparation and removes the new machine with its data. It
// does not wait for a machine that hangs.
func (a *applier) discardSuccessor(s *successor) {
	s.job.Cancel()
	a.closing.Go(func() {
		<-s.done
		s.job.End()
	})
}

// prepareSuccessor starts to give the state to the machine that takes over at a position. An error means that the
// old machine is lost. With "check", the new machine must pass the checks of its trial again, because the state
// has changed since. Once the group has decided, they no longer count.
func (a *applier) prepareSuccessor(to codec.Successor, since engine.Position, check bool) (*successor, error) {
	// Commands wait from here on. A database writes its rows for minutes, and can give its pages meanwhile.
	leave := func() {}
	if !a.opened.Capabilities.SQL || to.Replays {
		hold, err := a.captures.reserveBetweenJobs(a, forUpgrade)
		if err != nil {
			return nil, err
		}
		if a.machine == nil {
			hold.Release()
			return nil, fsm.ErrLost
		}
		leave = hold.Release
	}
	why := budget.Decided
	if check {
		why = budget.Upgrade
	}
	s := newSuccessor(a.launcher.Begin(a.ctx, why), statefile.ActiveMachine{Name: to.Machine, Since: since})
	state, err := a.stateFor(s.job, to, since, check)
	if err != nil { // the machine gives no state
		leave()
		s.finish(err)
		if a.machine == nil {
			a.discardSuccessor(s)
			return nil, err
		}
		return s, nil
	}
	takeOver := func(ctx context.Context, w *statefile.PayloadWriter, _ engine.Position) (err error) {
		defer w.Machine.Release()
		if !to.Replays {
			s.state = w.Info
		}
		s.Instance, err = s.job.Start(instance.Spec{Version: to.Machine, Succeeds: w.Info.MachineName, Bytes: a.stateBytes(to), Since: since})
		if err != nil {
			return err
		}
		if err := s.job.Blame(s.Succeed(ctx, w, to.DropFields)); err != nil {
			s.Close()
			return err
		}
		if !check {
			return nil
		}
		return script.Player{Machine: s.Machine, Opened: s.Opened}.Check(ctx, fsm.Step{})
	}
	go func() {
		err := state(s.job.Context(), takeOver)
		if errors.Is(err, instance.ErrNeedsRows) { // the applier waits, so the state is still the same
			err = a.captures.withState(s.job.Context(), forUpgrade, takeOver)
		}
		leave()
		s.finish(err)
	}()
	return s, nil
}

// stateBytes returns the size of the state that a successor gets, or 0 if it is unknown.
func (s *shared) stateBytes(to codec.Successor) int64 {
	if opened, _ := s.handle.OpenedAs(); opened.Capabilities.SQL && !to.Replays {
		return s.launcher.Dirs.DatabaseBytes()
	}
	return s.usage.get().Size
}

// stateFor returns the present state for a successor. The caller must call the result once, from any goroutine.
func (a *applier) stateFor(job *instance.Job, to codec.Successor, since engine.Position, check bool) (stateSource, error) {
	if to.Replays {
		r := &mendedReplay{replica: a.shared, job: job, to: to, name: a.opened.Name, through: a.at, compares: check}
		return r.capture, nil
	}
	if check && a.lostInHandover == since { // it must live to report this, or no leader would call the upgrade off
		return nil, errors.New("the old machine was lost when it captured its state")
	}
	if a.opened.Capabilities.SQL && !a.launcher.PagesFit(budget.Upgrade, a.stateBytes(to)) {
		return func(context.Context, captureFunc) error { return instance.ErrNeedsRows }, nil
	}
	w, at, err := a.snapshots.capture(fsm.WithPages(a.ctx), true)
	if a.machine == nil {
		a.lostInHandover = since
	}
	return func(ctx context.Context, f captureFunc) error { return f(ctx, w, at) }, err
}

// activate replaces the machine by its successor, which runs in the given directory. The old machine is closed when its
// state is saved (upgrade_kept.go) and its queries have ended. "before" is nil unless it has passed its files on.
func (a *applier) activate(s *successor, dir string, before *capturedMachine) {
	a.closeHeir() // of another upgrade, which has not come
	s.Promote(dir)
	old, remove := a.handle.Replace(s.Machine, s.Opened), a.launcher.Dirs.Abandon(a.machineDir)
	previous, kept := a.machine, &keptState{since: s.active.Since, done: make(chan struct{})}
	a.kept.Store(kept)
	a.machineDir, a.machineGotTo = dir, a.at
	a.machine, a.opened, a.st.active, a.snapshots.unsupported = s.Machine, s.Opened, s.active, false
	a.noteCapabilities()
	a.endUnanswerable(s.active.Since)
	a.stateReplacedAt(s.active.Since)
	a.snapshots.schedule.Urge(s.active.Since) // so that the old machine is not needed any more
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
