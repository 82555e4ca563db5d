package trial

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// A run has the machines and the findings of one attempt at a Trial.
type run struct {
	*Trial
	rehearses bool // both versions execute the recent commands

	job       *instance.Job
	state     statefile.PayloadWriter // for the next machine that is loaded
	release   func()                  // releases the snapshot of "state", once
	old, next player                  // "old" only for a rehearsal, or to count rows
	oldFailed bool                    // "old" could not be started or loaded
	rep       service.TrialReport
	pause     service.UpgradePause // of an upgrade that copies the state
}

// A player gives an instance one step at a time.
type player struct {
	script.Player
	instance *instance.Instance
}

func (r *run) result() Result { return Result{r.next.Opened, r.rep} }

// on runs the trial with a state, and releases that.
func (r *run) on(ctx context.Context, w *statefile.PayloadWriter) error {
	return r.Launcher.Run(ctx, budget.UpgradeTrial, func(ctx context.Context, job *instance.Job) error {
		r.job, r.state = job, *w
		r.hold(w.Machine, w.Pages)
		defer func() { r.release() }() // before its machine is closed
		switch err := r.check(ctx); {
		case ctx.Err() != nil:
			return engine.ErrDeadline.Because("the trial of %s has not ended in time; nothing was changed: %v", r.To.Machine, ctx.Err())
		case errors.Is(err, instance.ErrNeedsRows):
			return err
		case err != nil:
			return engine.ErrInvalid.Because("%s", err)
		case len(r.rep.Faults) > 0 && !r.DryRun:
			return engine.ErrInvalid.Because("%s", strings.Join(r.rep.Faults, "; "))
		}
		return nil
	})
}

func (r *run) check(ctx context.Context) (err error) {
	if r.rehearses {
		if err := r.copyOld(ctx); err != nil {
			return err
		}
	}
	r.Progress.Enter("starting the new version")
	began := time.Now()
	if r.next, err = r.open(instance.Spec{Version: r.To.Machine, Bytes: r.StateBytes}); err != nil {
		return err
	}
	r.pause.Copy = time.Since(began)
	// Before the state is loaded: an older version may fail at that too, with advice that leads past this mistake.
	if err := r.checkVersion(); err != nil {
		return err
	}
	if err := r.loadAndCompare(ctx); err != nil {
		return err
	}
	r.Progress.Enter("checking the invariant")
	r.rep.InvariantChecked, began = r.next.Opened.Invariant != nil, time.Now()
	lives := r.goesOn("with the group's state", r.next.Check(ctx, fsm.Step{}))
	if r.pause.Invariant = time.Since(began); r.DryRun && !r.Replay {
		r.rep.Pause = r.pauseAtSwitch(ctx)
	}
	if lives && r.rehearses {
		r.rehearse(ctx)
	}
	return r.TryHalted(ctx, r.next.Player, &r.state)
}

// checkVersion refuses a version with which a migration could run twice. A database records which of its own have run.
func (r *run) checkVersion() error {
	state := &r.state.Info
	if r.AllowDowngrade || state.Number == 0 || r.Running.Capabilities.SQL && r.next.Opened.Capabilities.SQL {
		return nil
	}
	if err := state.FormerWriters.With(r.Running.Version).CheckNext(r.next.Opened.Version); err != nil {
		return fmt.Errorf("%w. If all migrations skip data that is converted already, add --allow-downgrade (API: allow_downgrade). "+
			"For the other ways back, see 'diarchy explain developing/rollback'", err)
	}
	return nil
}

// loadAndCompare gives the state to the new version, with the checks of values.go that apply.
func (r *run) loadAndCompare(ctx context.Context) (err error) {
	r.rep.Migrated = r.next.Opened.Capabilities.SQL
	switch {
	case r.state.Pages && !r.rep.Migrated:
		return instance.ErrNeedsRows
	case !r.CompareFields, r.Replay && !r.rep.Migrated:
		return r.loadNext(ctx)
	case !r.rep.Migrated:
		return r.loadAndCompareFields(ctx)
	}
	if r.rep.NewSteps, err = r.newSteps(ctx); err != nil {
		return err
	}
	if r.rep.NewSteps == 0 {
		return r.loadNext(ctx)
	}
	return r.loadAndCheckSteps(ctx)
}

// hold makes a snapshot the state for the next machine. The one before must have been released.
func (r *run) hold(s fsm.Snapshot, pages bool) {
	r.state.Machine, r.state.Pages, r.release = s, pages, sync.OnceFunc(s.Release)
}

// open starts an empty machine that can take the place of the group's.
func (r *run) open(s instance.Spec) (player, error) {
	s.Succeeds = r.state.Info.MachineName
	in, err := r.job.Start(s)
	if err != nil {
		return player{}, err
	}
	return player{script.Player{Machine: triedMachine{in.Machine}, Opened: in.Opened}, in}, nil
}

// load gives the state to a machine, and releases the snapshot: an Apply of its machine may wait for that. It
// returns the time of the last byte, from which on it shows the stage "then".
func (r *run) load(ctx context.Context, to codec.Successor, c player, then string) (sent time.Time, err error) {
	defer r.release()
	state, shown := r.state, &shownSnapshot{Snapshot: r.state.Machine, progress: r.Progress, then: then}
	state.Machine = shown
	err = c.instance.Succeed(ctx, &state, to.DropFields)
	return shown.ended, err
}

// copyOld lets the state pass through a copy of the running version, because a snapshot is written only once.
func (r *run) copyOld(ctx context.Context) (err error) {
	r.Progress.Enter("copying the running version")
	running := codec.Successor{Machine: r.state.Info.Active.Name}
	if r.old, err = r.open(instance.Spec{Version: running.Machine, Bytes: r.StateBytes}); err == nil {
		_, err = r.load(ctx, running, r.old, "")
	}
	if r.oldFailed = err != nil; err == nil {
		err = r.holdOld(ctx)
	}
	if err != nil {
		return fmt.Errorf("copy the running version: %w", err)
	}
	return nil
}

// holdOld makes the state of the old version's copy that for the next machine.
func (r *run) holdOld(ctx context.Context) error {
	pages := r.state.Pages && r.pagesFit()
	if pages {
		ctx = fsm.WithPages(ctx)
	}
	s, err := r.old.Machine.Snapshot(ctx)
	if err == nil {
		r.hold(s, pages)
	}
	return err
}

// loadNext gives the state to the new version, and measures that.
func (r *run) loadNext(ctx context.Context) error {
	r.Progress.Enter("copying the state to the new version")
	began, then := time.Now(), ""
	if r.rep.Migrated {
		then = "running its migrations"
	}
	sent, err := r.load(ctx, r.To, r.next, then)
	if r.rep.NewSteps > 0 {
		r.pause.Steps = time.Since(sent)
	}
	r.pause.Copy += time.Since(began) - r.pause.Steps
	return err
}

// goesOn records an error of the new version, and reports whether that can still execute commands.
func (r *run) goesOn(where string, err error) bool {
	if err != nil {
		r.rep.Faults = append(r.rep.Faults, service.ValidText(fmt.Sprintf("%s, %v", where, err)))
		r.next.Opened.Invariant = nil // it would say the same after each command
	}
	return err == nil || errors.Is(err, script.ErrBroken)
}
