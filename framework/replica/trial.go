package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/machine/census"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// A Trial gives a copy of a replica's state to another version of its machine, checks that version's
// invariant, and closes it again. The group is not affected.
type Trial struct {
	Machine string
	// At is the number of the command at which the group is halted, or 0. The new version must execute it.
	At uint64
	// CompareFields looks for fields of a JSON snapshot that the new version loses, or with Replay for answers
	// that differ. One replica is enough.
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
	r := &trialRun{Trial: t, g: g, to: to, rehearses: t.DryRun && !t.Replay}
	if t.Replay {
		err = r.runOn(ctx, r.replayed)
	} else if err = r.runOnPresent(ctx); r.rehearses && r.old.Machine == nil && errors.Is(err, engine.ErrInvalid) {
		// The running version cannot load what it has handed over. The new one may be made to mend just that.
		note := "no command was executed again: " + service.ValidText(engine.AsError(err).Message)
		r = &trialRun{Trial: t, g: g, to: to, rep: service.TrialReport{Differences: []string{note}}}
		err = r.runOnPresent(ctx)
	}
	if errors.Is(err, engine.ErrInvalid) && len(to.DropFields) < len(t.DropFields) {
		err = engine.ErrInvalid.Because("%s (a machine learns of --drop-field only from feature level %d on: see 'diarchy upgrade status')", engine.AsError(err).Message, level.UpgradeTerms)
	}
	return r.next.Opened, r.rep, err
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

// runOnPresent runs the trial with the group's present state: with its pages, if both versions are databases.
func (r *trialRun) runOnPresent(ctx context.Context) error {
	err := r.runOn(fsm.WithPages(ctx), r.g.a.captures.source(forTrial))
	if errors.Is(err, errNeedsRows) {
		r.old, r.cleanups = script.Player{}, nil
		err = r.runOn(ctx, r.g.a.captures.source(forTrial))
	}
	return err
}

// runOn runs the trial with the state from a source.
func (r *trialRun) runOn(ctx context.Context, state stateSource) error {
	return state(ctx, func(ctx context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
		r.state = *w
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
	rehearses bool // both versions execute the recent commands
	state     statefile.PayloadWriter
	old, next script.Player // "old" only for a rehearsal
	rep       service.TrialReport
	cleanups  []func()
}

func (r *trialRun) close() {
	for _, f := range slices.Backward(r.cleanups) {
		f()
	}
}

func (r *trialRun) run(ctx context.Context) (err error) {
	if r.rehearses { // a snapshot is written only once, so the state passes through the old version's copy
		if r.old, err = r.start(ctx, codec.Successor{Machine: r.state.Info.Active.Name}); err == nil {
			r.state.Machine, err = r.old.Machine.Snapshot(ctx)
			r.state.Pages = fsm.WantsPages(ctx) && r.old.Opened.Capabilities.SQL
		}
		if err != nil {
			return fmt.Errorf("copy the running version: %w", err)
		}
	}
	before := &countedSnapshot{Snapshot: r.state.Machine}
	if r.CompareFields && !r.Replay && !r.state.Pages {
		r.state.Machine = before
	}
	if r.next, err = r.start(ctx, r.to); err != nil {
		return err
	}
	// A database loses only what its migrations say.
	if r.rep.Migrated = r.next.Opened.Capabilities.SQL; before.census != nil && !r.rep.Migrated {
		if err := r.compareFields(ctx, before.census); err != nil {
			return fmt.Errorf("take its snapshot: %w", err)
		}
	}
	r.rep.InvariantChecked = r.next.Opened.Invariant != nil
	if r.goesOn("with the group's state", r.next.Check(ctx, fsm.Step{})) && r.rehearses {
		r.rehearse(ctx)
	}
	return r.tryHalted(ctx, r.g.a, r.next.Machine, r.next.Opened.Capabilities, &r.state)
}

// start starts a machine with the state, and releases the snapshot: an Apply of its machine may wait for that.
func (r *trialRun) start(ctx context.Context, to codec.Successor) (p script.Player, err error) {
	defer r.state.Machine.Release()
	dir, err := r.g.a.machineDirs.create(trialDirPrefix)
	if err != nil {
		return p, err
	}
	r.cleanups = append(r.cleanups, r.g.a.machineDirs.abandon(dir))
	if p.Machine, p.Opened, err = r.g.a.startSuccessor(ctx, to, dir, &r.state); err == nil {
		p.Machine = triedMachine{p.Machine}
		r.cleanups = append(r.cleanups, func() { _ = p.Machine.Close() }) // its state is thrown away
	}
	return p, err
}

// A countedSnapshot has its census once it is written, if it is JSON.
type countedSnapshot struct {
	fsm.Snapshot
	census *census.Census
}

func (s *countedSnapshot) WriteTo(w io.Writer) (n int64, err error) {
	s.census, n, err = census.While(s.Snapshot, w)
	return n, err
}

func (r *trialRun) compareFields(ctx context.Context, before *census.Census) error {
	s, err := r.next.Machine.Snapshot(ctx)
	if err != nil {
		return err
	}
	defer s.Release()
	after, _, err := census.While(s, statefile.Within(ctx, io.Discard))
	r.rep.FieldsCompared = after != nil
	// Before its first command, a group has only the old version's defaults to lose.
	if lost := census.Compare(before, after, r.DropFields); lost != nil && r.state.Info.Number > 0 {
		r.rep.Faults = append(r.rep.Faults, lost.Error())
	}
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
