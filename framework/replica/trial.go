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
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/census"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// A Trial gives a copy of a replica's state to another version of its machine, checks that version's
// invariant, and closes it again. The group is not affected.
type Trial struct {
	Machine string
	// At is the number of the command at which the group is halted, or 0. The new version must execute it.
	At uint64
	// CompareFields looks for fields of a JSON snapshot that the new version loses. One replica is enough.
	CompareFields bool
	service.UpgradeOptions
}

// Run returns ErrInvalid if the replica should not switch to the machine. A dry run returns that only if
// the machine cannot load the state, and reports its other faults.
func (t Trial) Run(ctx context.Context, g *Group) (opened fsm.Opened, rep service.TrialReport, err error) {
	err = g.a.captureNow(ctx, func(ctx context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
		r := &trialRun{Trial: t, g: g, state: *w}
		defer r.close()
		err := r.run(ctx)
		switch opened, rep = r.next.Opened, r.rep; {
		case ctx.Err() != nil:
			return engine.ErrDeadline.Because("the trial of %s has not ended in time; nothing was changed: %v", t.Machine, ctx.Err())
		case err != nil:
			return engine.ErrInvalid.Because("%s", err)
		case len(rep.Faults) > 0 && !t.DryRun:
			return engine.ErrInvalid.Because("%s", strings.Join(rep.Faults, "; "))
		}
		return nil
	})
	return opened, rep, err
}

// trialRun has the machines and the findings of one Trial.
type trialRun struct {
	Trial
	g         *Group
	state     statefile.PayloadWriter
	old, next script.Player // "old" only in a dry run
	rep       service.TrialReport
	cleanups  []func()
}

func (r *trialRun) close() {
	for _, f := range slices.Backward(r.cleanups) {
		f()
	}
}

func (r *trialRun) run(ctx context.Context) (err error) {
	if r.DryRun { // a snapshot is written only once, so the state passes through the old version's copy
		if r.old, err = r.start(ctx, r.state.Info.Active.Name); err == nil {
			r.state.Machine, err = r.old.Machine.Snapshot(ctx)
		}
		if err != nil {
			return fmt.Errorf("copy the running version: %w", err)
		}
	}
	before := &countedSnapshot{Snapshot: r.state.Machine}
	if r.CompareFields {
		r.state.Machine = before
	}
	if r.next, err = r.start(ctx, r.Machine); err != nil {
		return err
	}
	if before.census != nil {
		if err := r.compareFields(ctx, before.census); err != nil {
			return fmt.Errorf("take its snapshot: %w", err)
		}
	}
	r.rep.InvariantChecked = r.next.Opened.Invariant != nil
	if r.goesOn("with the group's state", r.next.Check(ctx, fsm.Step{})) && r.DryRun {
		r.rehearse(ctx)
	}
	return r.tryHalted(ctx, r.g.a, r.next.Machine, &r.state)
}

// start starts a machine with the state, and releases the snapshot: an Apply of its machine may wait for that.
func (r *trialRun) start(ctx context.Context, machine string) (p script.Player, err error) {
	defer r.state.Machine.Release()
	dir, err := r.g.a.machineDirs.create(trialDirPrefix)
	if err != nil {
		return p, err
	}
	r.cleanups = append(r.cleanups, r.g.a.machineDirs.abandon(dir))
	if p.Machine, p.Opened, err = r.g.a.startSuccessor(ctx, machine, dir, &r.state); err == nil {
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
			if r.rep.Differing++; r.rep.Differing <= differencesMax {
				r.rep.Differences = append(r.rep.Differences, service.ValidText(fmt.Sprintf("%s: %v", what, err)))
			}
		}
		if old == nil || time.Now().After(end) {
			return
		}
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
