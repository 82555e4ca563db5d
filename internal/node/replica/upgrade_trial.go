package replica

import (
	"context"
	"errors"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/internal/node/replica/internal/trial"
)

// A Trial gives a copy of a replica's state to another version of its state machine, checks that version's
// invariant, and closes it again. The group is not affected.
type Trial struct {
	Machine string
	// At is the number of the command at which the group is halted, or 0. The new version must execute it.
	At uint64
	// CompareFields looks for fields or columns that the new version loses, or with Replay for results that differ.
	// A database with new steps must also load its own snapshot. One replica is enough.
	CompareFields bool
	// ReplayAfter is the leader's [Group.ReplayBase]. It is only for Replay.
	ReplayAfter engine.Position
	// Seeded is that of the fsm.Capabilities which Run has returned. Commit and Resolve need it.
	Seeded bool
	service.UpgradeOptions

	basis *codec.Basis // nil without Pin
}

// Pin is called on the leader before Run. Commit then returns ErrNotUpgraded if a restore or another upgrade
// comes in between, because the trial says nothing about the state after those.
func (t Trial) Pin(g *Group) (Trial, error) {
	awaitReplay(g.a.ctx, g)
	if err := g.a.checkGate(life.Capture); err != nil { // a replay passes state machines and histories that have ended
		return t, err
	}
	t.basis = new(codec.Basis)
	_, t.basis.Machine = g.a.handle.OpenedAs()
	_, _, _, t.basis.History = g.a.progress.Get()
	return t, nil
}

// awaitReplay gives a state machine that replays a moment to finish. Every replica replays after a skip, so a
// trial right after one would otherwise be refused, or find no majority.
func awaitReplay(ctx context.Context, g *Group) {
	ctx, cancel := context.WithTimeout(ctx, g.cfg.patience())
	defer cancel()
	_ = g.awaitChange(ctx, func() bool { return g.a.life().Phase() != life.Replaying }) // the caller checks the gate
}

// Run returns ErrInvalid if the replica should not switch to the state machine. A dry run returns that only if the
// state machine cannot load the state, and reports its other faults. ErrNoRoom means that the node lacks the memory or the
// disk for the trial.
func (t Trial) Run(ctx context.Context, g *Group) (fsm.Opened, service.TrialReport, error) {
	to, err := t.target(g.a.shared)
	if err != nil {
		return fsm.Opened{}, service.TrialReport{}, err
	}
	release, err := g.holdRetries(ctx)
	if err != nil {
		return fsm.Opened{}, service.TrialReport{}, err
	}
	defer release()
	progress, hide := g.trials.Add(t.Machine)
	defer hide()
	var result trial.Result
	if run := t.on(g, to, progress); t.Replay {
		result, err = tryReplayed(ctx, g.a.shared, run)
	} else {
		result, err = run.OnPresent(ctx, g.a.captures.trialSource)
		// Not before the first attempt: a follower may hear of a skip only while the capture is queued.
		if errors.Is(err, engine.ErrMachineDown) {
			awaitReplay(ctx, g)
			result, err = t.on(g, to, progress).OnPresent(ctx, g.a.captures.trialSource)
		}
	}
	if err != nil && g.closing.Load() { // the others can go on without this replica
		err = engine.ErrStopped.Because("the replica was stopped during the trial of %s; nothing was changed", t.Machine)
	}
	return result.Opened, result.Report, t.advise(err, to)
}

// advise adds the next step to a trial's error.
func (t Trial) advise(err error, to codec.Successor) error {
	if err == nil {
		return nil
	}
	switch e := engine.AsError(err); {
	case budget.IsShortage(err):
		return e.Because("%s; nothing was changed", e.Message)
	case strings.Contains(e.Message, cannotWrite) && !t.Replay && t.At == 0:
		return e.Because("%s. As a last resort, --replay lets the new version execute the log since the last snapshot", e.Message)
	case errors.Is(err, engine.ErrInvalid) && len(to.DropFields) < len(t.DropFields):
		return engine.ErrInvalid.Because("%s (a machine learns of --drop-field only from feature level %d on: see 'diarchy upgrade status')",
			e.Message, level.UpgradeTerms)
	}
	return err
}

// target returns the state machine with the terms that all replicas can read.
func (t Trial) target(s *shared) (to codec.Successor, err error) {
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
	case len(to.Append(nil)) > targetBytesMax:
		err = engine.ErrInvalid.Because("the fields to drop do not fit into %d bytes: name the ends of their paths, or '*'; nothing was changed", targetBytesMax)
	}
	return to, err
}

// targetBytesMax leaves room for the rest of a control entry.
const targetBytesMax = service.ControlBytesMax - 64 - len(fsm.Seed{})

// on returns the trial with what it needs of a replica.
func (t Trial) on(g *Group, to codec.Successor, progress *trial.Progress) *trial.Trial {
	m := g.a
	running, _ := m.handle.OpenedAs()
	return &trial.Trial{
		To: to, CompareFields: t.CompareFields, UpgradeOptions: t.UpgradeOptions, Progress: progress,
		Launcher: m.launcher, StateBytes: m.stateBytes(to), PassesFiles: instance.CanPassFiles(&running), Running: running,
		Recent: m.tail.Newest, Select: g.inspector.RunStatement,
		TryHalted: func(ctx context.Context, next script.Player, w *statefile.PayloadWriter) error {
			return t.tryHalted(ctx, m, next.Machine, next.Opened.Capabilities, w)
		},
	}
}

// trialSource is the trial.Source of the present state. Its function's context has no wish for pages, so that the
// trial's own state machines write rows.
func (c *captures) trialSource(ctx context.Context, pages bool, use func(context.Context, *statefile.PayloadWriter) error) error {
	ctx, cancel := c.replica.whileOpen(ctx)
	defer cancel()
	capturing := ctx
	if pages {
		capturing = fsm.WithPages(ctx)
	}
	return c.withState(capturing, forTrial, func(_ context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
		return use(ctx, w)
	})
}

// tryReplayed runs a trial with the state that the new version makes from the log.
func tryReplayed(ctx context.Context, s *shared, t *trial.Trial) (result trial.Result, err error) {
	replay := &fixedReplay{replica: s, to: t.To, compares: t.CompareFields, onlyShows: t.DryRun}
	source := func(ctx context.Context, f captureFunc) error {
		t.Progress.Enter("executing the log since the last snapshot")
		return s.launcher.Run(ctx, budget.UpgradeTrial, func(ctx context.Context, job *instance.Job) error {
			old, _ := s.handle.OpenedAs()
			replay.job, replay.name, replay.through = job, old.Name, max(s.progress.Position(), t.To.After)
			return replay.capture(ctx, f)
		})
	}
	err = s.captures.withReplayed(ctx, forTrial, source, func(ctx context.Context, w *statefile.PayloadWriter, _ engine.Position) (err error) {
		result, err = t.OnReplayed(ctx, w, replay.report)
		return err
	})
	return result, err
}
