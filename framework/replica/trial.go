package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// A Trial gives a copy of a replica's state to another version of its machine, checks that version's
// invariant, and closes it again. The group is not affected.
type Trial struct {
	Machine string
	// At is the number of the command at which the group is halted, or 0. The new version must execute it.
	At uint64
	// CompareFields looks for fields or columns that the new version loses, or with Replay for answers that differ.
	// A database with new steps must also load its own snapshot. One replica is enough.
	CompareFields bool
	// ReplayAfter is the leader's [Group.ReplayBase]. It is only for Replay.
	ReplayAfter engine.Position
	service.UpgradeOptions

	basis *codec.Basis // nil without Pin
}

// Pin is called on the leader before Run. Commit then returns ErrNotUpgraded if a restore or another upgrade
// comes in between, because the trial says nothing about the state after those.
func (t Trial) Pin(g *Group) (Trial, error) {
	if err := g.a.checkGate(life.Capture); err != nil { // a replay passes machines and histories that have ended
		return t, err
	}
	t.basis = new(codec.Basis)
	_, t.basis.Machine = g.a.state.openedAs()
	_, _, _, t.basis.History = g.a.progress.get()
	return t, nil
}

// Run returns ErrInvalid if the replica should not switch to the machine. A dry run returns that only if
// the machine cannot load the state, and reports its other faults.
func (t Trial) Run(ctx context.Context, g *Group) (fsm.Opened, service.TrialReport, error) {
	to, err := t.successor(g.a.shared)
	if err != nil {
		return fsm.Opened{}, service.TrialReport{}, err
	}
	release, err := g.holdRetries(ctx)
	if err != nil {
		return fsm.Opened{}, service.TrialReport{}, err
	}
	defer release()
	progress, hide := g.trials.add(t.Machine)
	defer hide()
	r := &trialRun{Trial: t, g: g, to: to, progress: progress, rehearses: t.DryRun && !t.Replay}
	if t.Replay {
		err = r.runOn(ctx, r.replayed)
	} else {
		r, err = r.runOnPresent(ctx)
	}
	if err != nil && g.closing.Load() { // the others can go on without this replica
		err = engine.ErrStopped.Because("the replica was stopped during the trial of %s; nothing was changed", t.Machine)
	}
	return r.next.Opened, r.rep, t.advise(err, to)
}

// advise adds the next step to a trial's error.
func (t Trial) advise(err error, to codec.Successor) error {
	if err == nil {
		return nil
	}
	switch e := engine.AsError(err); {
	case strings.Contains(e.Message, cannotWrite) && !t.Replay && t.At == 0:
		return e.Because("%s. As a last resort, --replay lets the new version execute the log since the last snapshot", e.Message)
	case errors.Is(err, engine.ErrInvalid) && len(to.DropFields) < len(t.DropFields):
		return engine.ErrInvalid.Because("%s (a machine learns of --drop-field only from feature level %d on: see 'diarchy upgrade status')",
			e.Message, level.UpgradeTerms)
	}
	return err
}

// successor returns the machine with the terms that all replicas can read.
func (t Trial) successor(s *shared) (to codec.Successor, err error) {
	if to.Machine = t.Machine; s.allRead(level.UpgradeTerms) {
		to.DropFields = t.DropFields
	} else if t.Replay {
		return to, engine.ErrUnsupported.Because("--replay needs feature level %d: see 'diarchy upgrade status'; nothing was changed", level.UpgradeTerms)
	}
	if t.Replay {
		to.Replays, to.After, to.AcceptFrom = true, t.ReplayAfter, t.AcceptFrom
	}
	if s.allRead(level.TriedOn) {
		to.TriedOn = t.basis
	}
	switch {
	case t.Machine == "" || len(t.Machine) > service.MachineBytesMax:
		err = engine.ErrInvalid.Because("a machine's name has 1 to %d bytes", service.MachineBytesMax)
	case len(to.Append(nil)) > successorBytesMax:
		err = engine.ErrInvalid.Because("the fields to drop do not fit into %d bytes: name the ends of their paths, or '*'; nothing was changed", successorBytesMax)
	}
	return to, err
}

// successorBytesMax leaves room for the rest of a control entry.
const successorBytesMax = service.ControlBytesMax - 64

// runOnPresent runs the trial with the group's present state: with its pages, if both versions are databases. It
// returns the last run that it has needed.
func (r *trialRun) runOnPresent(ctx context.Context) (*trialRun, error) {
	for pages := true; ; {
		err := r.runOn(ctx, r.g.a.captures.trialSource(pages))
		again := &trialRun{Trial: r.Trial, g: r.g, to: r.to, progress: r.progress, rehearses: r.rehearses}
		switch again.rep.Differences = r.rep.Differences; {
		case pages && errors.Is(err, errNeedsRows):
			pages = false
		case !r.oldFailed || !errors.Is(err, engine.ErrInvalid):
			return r, err
		case r.rehearses: // the running version cannot load what it has handed over. The new one may be made to mend just that
			again.rehearses = false
			again.rep.Differences = []string{"no command was executed again: " + service.ValidText(engine.AsError(err).Message)}
		default: // rows need no copy of the running version
			pages = false
		}
		r = again
	}
}

// trialSource is the stateSource of the present state. Its function's context has no wish for pages, so that the
// trial's own machines write rows.
func (c *captures) trialSource(pages bool) stateSource {
	return func(ctx context.Context, f captureFunc) error {
		ctx, cancel := c.replica.whileOpen(ctx)
		defer cancel()
		capturing := ctx
		if pages {
			capturing = fsm.WithPages(ctx)
		}
		return c.withState(capturing, forTrial, func(_ context.Context, w *statefile.PayloadWriter, at engine.Position) error {
			return f(ctx, w, at)
		})
	}
}

// runOn runs the trial with the state from a source.
func (r *trialRun) runOn(ctx context.Context, state stateSource) error {
	return state(ctx, func(ctx context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
		r.state = *w
		r.hold(w.Machine, w.Pages)
		defer r.close()
		switch err := r.run(ctx); {
		case ctx.Err() != nil:
			return engine.ErrDeadline.Because("the trial of %s has not ended in time; nothing was changed: %v", r.Machine, ctx.Err())
		case errors.Is(err, errNeedsRows):
			return err
		case err != nil:
			return engine.ErrInvalid.Because("%s", err)
		case len(r.rep.Faults) > 0 && !r.DryRun:
			return engine.ErrInvalid.Because("%s", strings.Join(r.rep.Faults, "; "))
		}
		return nil
	})
}

// replayed is the stateSource of a trial with Replay.
func (r *trialRun) replayed(ctx context.Context, f captureFunc) error {
	return r.g.a.captures.withReplayed(ctx, forTrial, r.replay, f)
}

func (r *trialRun) replay(ctx context.Context, f captureFunc) error {
	r.progress.enter("executing the log since the last snapshot")
	s := r.g.a.shared
	old, _ := s.state.openedAs()
	replay := &mendedReplay{
		replica: s, to: r.to, name: old.Name, through: max(s.progress.position(), r.to.After),
		compares: r.CompareFields, onlyShows: r.DryRun,
	}
	return replay.capture(ctx, func(ctx context.Context, w *statefile.PayloadWriter, at engine.Position) error {
		r.rep = replay.report
		return f(ctx, w, at)
	})
}

// trialRun has the machines and the findings of one Trial.
type trialRun struct {
	Trial
	g         *Group
	to        codec.Successor
	progress  *trialProgress
	rehearses bool // both versions execute the recent commands

	state     statefile.PayloadWriter // for the next machine that is loaded
	release   func()                  // releases the snapshot of "state", once
	old, next trialCopy               // "old" only for a rehearsal, or to count rows
	oldFailed bool                    // "old" could not be started or loaded
	rep       service.TrialReport
	pause     service.UpgradePause // of an upgrade that copies the state
	cleanups  []func()
}

// A trialCopy is a machine whose state is thrown away. It may be closed more than once.
type trialCopy struct {
	script.Player
	dir   string
	close func()
}

func (r *trialRun) close() {
	for _, f := range slices.Backward(r.cleanups) {
		f()
	}
}

func (r *trialRun) run(ctx context.Context) (err error) {
	if r.rehearses {
		if err := r.copyOld(ctx); err != nil {
			return err
		}
	}
	r.progress.enter("starting the new version")
	began := time.Now()
	if r.next, err = r.open(ctx, r.Machine); err != nil {
		return err
	}
	r.pause.Copy = time.Since(began)
	if err := r.loadAndCompare(ctx); err != nil {
		return err
	}
	r.progress.enter("checking the invariant")
	r.rep.InvariantChecked, began = r.next.Opened.Invariant != nil, time.Now()
	lives := r.goesOn("with the group's state", r.next.Check(ctx, fsm.Step{}))
	if r.pause.Invariant = time.Since(began); r.DryRun && !r.Replay {
		r.rep.Pause = r.pauseAtSwitch(ctx)
	}
	if lives && r.rehearses {
		r.rehearse(ctx)
	}
	return r.tryHalted(ctx, r.g.a, r.next.Machine, r.next.Opened.Capabilities, &r.state)
}

// loadAndCompare gives the state to the new version, with the checks of trial_values.go that apply.
func (r *trialRun) loadAndCompare(ctx context.Context) (err error) {
	r.rep.Migrated = r.next.Opened.Capabilities.SQL
	switch {
	case r.state.Pages && !r.rep.Migrated:
		return errNeedsRows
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

// hold makes a snapshot the state for the next machine.
func (r *trialRun) hold(s fsm.Snapshot, pages bool) {
	r.state.Machine, r.state.Pages, r.release = s, pages, sync.OnceFunc(s.Release)
	r.cleanups = append(r.cleanups, r.release)
}

// open starts an empty machine.
func (r *trialRun) open(ctx context.Context, machine string) (c trialCopy, _ error) {
	dir, err := r.g.a.machineDirs.create(trialDirPrefix)
	if err != nil {
		return c, err
	}
	remove := r.g.a.machineDirs.abandon(dir)
	m, opened, err := r.g.a.openSuccessor(ctx, machine, dir, r.state.Info.MachineName)
	if err != nil {
		remove()
		return c, err
	}
	c.Machine, c.Opened, c.dir = triedMachine{m}, opened, dir
	c.close = sync.OnceFunc(func() {
		_ = m.Close()
		remove()
	})
	r.cleanups = append(r.cleanups, c.close)
	return c, nil
}

// load gives the state to a machine, and releases the snapshot: an Apply of its machine may wait for that. It
// returns the time of the last byte, from which on it shows the stage "then".
func (r *trialRun) load(ctx context.Context, to codec.Successor, c trialCopy, then string) (sent time.Time, err error) {
	defer r.release()
	state, shown := r.state, &shownSnapshot{Snapshot: r.state.Machine, progress: r.progress, then: then}
	state.Machine = shown
	err = loadSuccessor(ctx, to, &state, c.Machine, c.Opened.Capabilities)
	return shown.ended, err
}

// copyOld lets the state pass through a copy of the running version, because a snapshot is written only once.
func (r *trialRun) copyOld(ctx context.Context) (err error) {
	r.progress.enter("copying the running version")
	running := codec.Successor{Machine: r.state.Info.Active.Name}
	if r.old, err = r.open(ctx, running.Machine); err == nil {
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
func (r *trialRun) holdOld(ctx context.Context) error {
	if r.state.Pages {
		ctx = fsm.WithPages(ctx)
	}
	s, err := r.old.Machine.Snapshot(ctx)
	if err == nil {
		r.hold(s, r.state.Pages)
	}
	return err
}

// loadNext gives the state to the new version, and measures that.
func (r *trialRun) loadNext(ctx context.Context) error {
	r.progress.enter("copying the state to the new version")
	began, then := time.Now(), ""
	if r.rep.Migrated {
		then = "running its migrations"
	}
	sent, err := r.load(ctx, r.to, r.next, then)
	if r.rep.NewSteps > 0 {
		r.pause.Steps = time.Since(sent)
	}
	r.pause.Copy += time.Since(began) - r.pause.Steps
	return err
}

// goesOn records an error of the new version, and reports whether that can still execute commands.
func (r *trialRun) goesOn(where string, err error) bool {
	if err != nil {
		r.rep.Faults = append(r.rep.Faults, service.ValidText(fmt.Sprintf("%s, %v", where, err)))
		r.next.Opened.Invariant = nil // it would say the same after each command
	}
	return err == nil || errors.Is(err, script.ErrBroken)
}

const (
	rehearsedMax   = 1000
	differencesMax = 10
	// rehearsalMax limits the time, because an invariant may read the whole state after each command.
	rehearsalMax = 10 * time.Second
)

// rehearse lets both copies execute the recent commands, and compares their answers.
func (r *trialRun) rehearse(ctx context.Context) {
	r.progress.enter("executing the recent commands on both versions")
	recent := r.g.a.tail.Newest(rehearsedMax)
	end := time.Now().Add(withinHalf(ctx, rehearsalMax))
	for i, step := range sentAgain(recent, &r.state.Info) {
		what := script.ShownCommand(recent[i])
		result, err := r.next.Step(ctx, step)
		if !r.goesOn("after "+what, err) {
			return
		}
		old, err := r.old.Apply(ctx, step)
		if err == nil {
			err = script.Same("the new version", result, "the old one", old[0])
		} else {
			err = fmt.Errorf("for the old version, %w", err)
		}
		if r.rep.Commands++; err != nil {
			addDifference(&r.rep, what, err)
		}
		if old == nil || time.Now().After(end) {
			return
		}
	}
}

func addDifference(rep *service.TrialReport, what string, difference error) {
	if rep.Differing++; rep.Differing <= differencesMax {
		rep.Differences = append(rep.Differences, service.ValidText(fmt.Sprintf("%s: %v", what, difference)))
	}
}

// sentAgain returns commands as if new callers sent them after the given state, with the same pauses.
func sentAgain(recent []fsm.Entry, after *statefile.Info) (s script.Script) {
	for i, e := range recent {
		e.Index, e.Time, e.Quota = after.Number+1+uint64(i), after.Time+e.Time-recent[0].Time, after.Quota.Bytes
		s = append(s, script.Step{Kind: script.Command, Entry: e})
	}
	return s.WithNewCallers()
}

// withinHalf limits a duration to half of the time that ctx has left, so that the caller still gets an answer.
func withinHalf(ctx context.Context, d time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(d, time.Until(deadline)/2)
	}
	return d
}
