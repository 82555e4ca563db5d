package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// An upgrader prepares the next version of the state machine, the candidate, beside the running one, and waits for the group's
// decision. The applier then switches to the candidate, or has it discarded (upgrade.go). Only the applier's goroutine
// uses the upgrader.
type upgrader struct {
	*execution
	snapshots *snapshotter
	runJobs   func() // runs the applier's queued jobs during a wait. One of them may close the state machine

	inPlace         *inPlaceCandidate // nil unless the state machine has offered its files (upgrade_in_place.go)
	failedInPlaceAt engine.Position   // of the last upgrade in place that has cost the state machine
	lostInCaptureAt engine.Position   // of the last upgrade in which the state machine was lost while it captured its state
}

// A candidate is a new state machine that is being prepared with the state of the old one. Its fields belong to the preparing
// goroutine until the channel "done" is closed.
type candidate struct {
	*instance.Instance // nil until it has started
	job                *instance.Job
	active             statefile.ActiveMachine
	state              statefile.Info // of the state that it takes over from the old state machine; zero after a replay
	err                error
	done               chan struct{}
	// onlyStarts belongs to the applier. It says that the state machine has yet to get a state when "done" is closed.
	onlyStarts bool
}

func newCandidate(job *instance.Job, active statefile.ActiveMachine) *candidate {
	return &candidate{job: job, active: active, done: make(chan struct{})}
}

// finish ends a preparation by a copy. One that lacks memory or disk frees them at once, because the outcome can take long.
func (s *candidate) finish(err error) {
	s.err = s.job.Blame(err)
	s.job.Release()
	if budget.IsShortage(s.err) {
		s.Instance = nil
		s.job.End()
	}
	close(s.done)
}

// checkBasis returns an error if the group's state is no longer of the kind on which a candidate was tried.
func (u *upgrader) checkBasis(tried *codec.Basis) error {
	const again = "nothing was changed. Upgrade again, which tries the machine on the present state"
	switch {
	case tried == nil:
	case tried.Machine != u.st.active.Name:
		return engine.ErrNotUpgraded.Because("the group has changed to machine %s since the trial; %s", u.st.active.Name, again)
	case tried.History != u.history:
		return engine.ErrNotUpgraded.Because("the group was restored or recovered since the trial; %s", again)
	}
	return nil
}

// prepare starts to give the state to the state machine that takes over at a position. An error means that the
// old state machine is lost. With "check", the new state machine must pass the checks of its trial again, because the state
// has changed since. Once the group has decided, they no longer count.
func (u *upgrader) prepare(to codec.Successor, since engine.Position, check bool) (*candidate, error) {
	// Commands wait from here on. A database writes its rows for minutes, and can give its pages meanwhile.
	leave := func() {}
	if !u.opened.Capabilities.SQL || to.Replays {
		hold, err := u.captures.reserveBetweenJobs(forUpgrade, u.runJobs)
		if err != nil {
			return nil, err
		}
		if u.machine == nil {
			hold.Release()
			return nil, fsm.ErrLost
		}
		leave = hold.Release
	}
	why := budget.Decided
	if check {
		why = budget.Upgrade
	}
	s := newCandidate(u.launcher.Begin(u.ctx, why), statefile.ActiveMachine{Name: to.Machine, Since: since, Seed: to.Seed})
	start, starting := u.starterOf(s.job, to, since)
	state, err := u.stateFor(s.job, to, since, check)
	if err != nil { // the state machine gives no state
		leave()
		go func() {
			starting.Wait()
			s.finish(err)
		}()
		if u.machine == nil {
			u.discard(s)
			return nil, err
		}
		return s, nil
	}
	takeOver := func(ctx context.Context, w *statefile.PayloadWriter, _ engine.Position) (err error) {
		defer w.Machine.Release()
		if !to.Replays {
			s.state = w.Info
		}
		s.Instance, err = start()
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
			err = u.captures.withState(s.job.Context(), forUpgrade, takeOver)
		}
		leave()
		s.finish(err)
	}()
	return s, nil
}

// starterOf returns a function that gives a started candidate. The start begins now, so that it overlaps the capture, and
// "starting" waits for it. It cannot for a replay, which needs the job, or before a database's pages are known to fit.
func (u *upgrader) starterOf(job *instance.Job, to codec.Successor, since engine.Position) (start func() (*instance.Instance, error), starting *sync.WaitGroup) {
	spec := instance.Spec{Version: to.Machine, Succeeds: u.opened.Name, Bytes: u.stateBytes(to), Since: since}
	start, starting = func() (*instance.Instance, error) { return job.Start(spec) }, new(sync.WaitGroup)
	if to.Replays || u.opened.Capabilities.SQL {
		return start, starting
	}
	// Not sync.OnceValues: simulated time stands still while a goroutine waits for its mutex.
	var early *instance.Instance
	var err error
	starting.Go(func() { early, err = job.Start(spec) })
	return func() (*instance.Instance, error) {
		starting.Wait()
		return early, err
	}, starting
}

// prepareDecided prepares a state machine to which the group has switched, and returns when that is ready or has failed.
func (u *upgrader) prepareDecided(to codec.Successor, since engine.Position) (*candidate, error) {
	next, err := u.prepare(to, since, false)
	if err != nil {
		return nil, err
	}
	up := pendingUpgrade{UpgradeStatus: service.UpgradeStatus{At: since, Machine: to.Machine}}
	if _, err := u.awaitOutcome(nil, up, next, outcomeCommit); err != nil {
		u.discard(next)
		return nil, err
	}
	return next, nil
}

// refusedCandidate is one that has failed before it was started.
func (u *upgrader) refusedCandidate(why error) *candidate {
	s := newCandidate(u.launcher.Begin(u.ctx, budget.Upgrade), statefile.ActiveMachine{})
	s.finish(why)
	return s
}

// stateFor returns the present state for a candidate. The caller must call the result once, from any goroutine.
func (u *upgrader) stateFor(job *instance.Job, to codec.Successor, since engine.Position, check bool) (stateSource, error) {
	if to.Replays {
		r := &fixedReplay{replica: u.shared, job: job, to: to, name: u.opened.Name, through: u.at, compares: check}
		return r.capture, nil
	}
	if check && u.lostInCaptureAt == since { // it must live to report this, or no leader would abort the upgrade
		return nil, errors.New("the old machine was lost when it captured its state")
	}
	if u.opened.Capabilities.SQL && !u.launcher.PagesFit(budget.Upgrade, u.stateBytes(to)) {
		return func(context.Context, captureFunc) error { return instance.ErrNeedsRows }, nil
	}
	w, at, err := u.snapshots.capture(fsm.WithPages(u.ctx), true)
	if u.machine == nil {
		u.lostInCaptureAt = since
	}
	return func(ctx context.Context, f captureFunc) error { return f(ctx, w, at) }, err
}

// stateBytes returns the size of the state that a candidate gets, or 0 if it is unknown.
func (s *shared) stateBytes(to codec.Successor) int64 {
	if opened, _ := s.handle.OpenedAs(); opened.Capabilities.SQL && !to.Replays {
		return s.launcher.Dirs.DatabaseBytes()
	}
	return s.usage.get().Size
}

// awaitOutcome returns the outcome of an upgrade from the log. After a commit
// it also waits until this replica's new state machine is ready or has failed. It does not wait beyond the end of a mere start.
func (u *upgrader) awaitOutcome(ahead *outcomeScanner, up pendingUpgrade, next *candidate, outcome upgradeOutcome) (upgradeOutcome, error) {
	prepared := next.done
	show := func() {
		var now *pendingUpgrade
		if outcome == outcomePending {
			now = new(up) // a copy, because other goroutines read it
		}
		u.upgrading.Store(now)
		u.changed()
	}
	for show(); outcome == outcomePending || outcome == outcomeCommit && prepared != nil; {
		select {
		case <-u.queue.Wake():
			u.runJobs()
			if u.machine == nil && prepared != nil { // in the capture for instance.ErrNeedsRows
				u.lostInCaptureAt = up.At
			}
			if u.machine == nil || u.queue.Installed() > u.at {
				return outcome, fmt.Errorf("%w: its state was replaced while machine %s was being prepared", fsm.ErrLost, up.Machine)
			}
		case <-prepared:
			if prepared = nil; next.onlyStarts {
				return outcome, nil
			}
			if up.Ready = next.err == nil; next.err != nil {
				up.Err = next.err.Error()
				u.log.Warn("the new machine cannot take over here", "machine", up.Machine, "err", next.err)
			}
			show()
		case <-u.ctx.Done():
			return outcome, u.ctx.Err()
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

// discard stops the preparation and removes the new state machine with its data. It
// does not wait for a state machine that hangs.
func (u *upgrader) discard(s *candidate) {
	s.job.Cancel()
	u.closing.Go(func() {
		<-s.done
		s.job.End()
	})
}
