package script

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/census"
)

// A Start makes and opens an empty machine.
type Start func(context.Context) (Player, error)

// A Runner runs whole scripts. Each runs twice. First the machine gets one step at a time. Then a twin
// gets the commands in batches, is never restored or upgraded, and must answer the same.
//
// Its methods return a *Failure for a fault of the machine. Any other error is one of a Start or of the
// context, or [ErrOld].
type Runner struct {
	New Start
	// Old, if set, is the version that runs up to a step of kind Upgrade. Its invariant is not checked.
	Old Start
	// DropFields are the fields of a JSON snapshot that an upgrade may lose.
	DropFields []string
	// Commands, if set, replace the machine's own examples.
	Commands [][]byte
	// Parallel is how many scripts a search runs at once. Above 1, New and Old must be safe for concurrent use.
	Parallel int
	// Reuse lets most scripts of a long search run on machines that have run others, because a new one takes long to start.
	// It has no effect with Old.
	Reuse bool
	// Sent, if set, is called at the end of a search, with the commands that each script has given to the new version.
	// It gets none of the scripts after the first fault, of which any number may have run.
	Sent func(commands [][]byte)
}

var (
	// ErrDiffers marks a failure in which the twin has answered differently.
	ErrDiffers = errors.New("the answers differ")
	// ErrOld means that the old version has failed before the upgrade.
	ErrOld = errors.New("the old version fails")
)

// A Failure is a script whose last step shows a fault.
type Failure struct {
	Script  Script
	Err     error
	results []*fsm.Result // nil for a step without one
}

func (f *Failure) Unwrap() error { return f.Err }

// Error tells the story.
func (f *Failure) Error() string {
	const stepsMax = 30
	var b strings.Builder
	for i := max(0, len(f.Script)-stepsMax); i < len(f.Script); i++ {
		s, r := f.Script[i], f.results[i]
		if fmt.Fprintf(&b, "%2d. ", i+1); s.Time != 0 {
			fmt.Fprintf(&b, "at %s, ", time.Duration(s.Time-FirstTime))
		}
		fmt.Fprintln(&b, s)
		if r != nil {
			for _, part := range ShownResult(s, *r) {
				fmt.Fprintln(&b, "     ", part)
			}
		}
	}
	return fmt.Sprintf("%safter step %d, %v", &b, len(f.Script), f.Err)
}

// File returns the script with its story.
func (f *Failure) File() []byte { return f.Script.File(f.Error()) }

// Play runs a script. It needs Old exactly if the script has an upgrade.
func (r Runner) Play(ctx context.Context, s Script) error {
	return r.perform(ctx, true, func(x *run) error { return x.doAll(ctx, s, false) })
}

// Upgrades reports whether the script has an upgrade.
func (s Script) Upgrades() bool {
	return slices.ContainsFunc(s, func(s Step) bool { return s.Kind == Upgrade })
}

// A run is one machine's way through a script.
type run struct {
	Runner
	player    Player
	isOld     bool
	ledger    *Ledger
	done      Script
	results   []*fsm.Result // for each of "done"
	index     uint64
	time, due int64
}

// perform starts a run, lets a function give it steps, and then perhaps compares it with its twin.
func (r Runner) perform(ctx context.Context, twin bool, steps func(*run) error) (err error) {
	x := &run{Runner: r, isOld: r.Old != nil, time: FirstTime}
	if x.player, err = r.start(ctx, x.isOld); err != nil {
		return err
	}
	defer func() { _ = x.player.Machine.Close() }() // other checks look at Close
	x.ledger = NewLedger(x.player.Opened.Capabilities)
	if err = x.fail(x.player.Check(ctx, fsm.Step{})); err == nil {
		err = steps(x)
	}
	if err == nil && twin {
		err = x.compare(ctx)
	}
	return cmp.Or(ctx.Err(), err)
}

func (r Runner) start(ctx context.Context, old bool) (Player, error) {
	if !old {
		return r.New(ctx)
	}
	p, err := r.Old(ctx)
	p.Opened.Invariant = nil
	return p, err
}

// fail blames the last step for an error, which may be nil.
func (x *run) fail(err error) error {
	switch {
	case err == nil:
		return nil
	case x.isOld:
		return fmt.Errorf("%w: %w", ErrOld, err)
	}
	return &Failure{Script: x.done, Err: err, results: x.results}
}

// doAll does the steps of a script. With "redraw", the commands that were made from the state are made anew.
func (x *run) doAll(ctx context.Context, all Script, redraw bool) (err error) {
	for _, s := range all {
		if next := x.player.Opened.Next; redraw && s.drawn != 0 && next != nil {
			if s.Data, err = x.draw(ctx, next, s.drawn); err != nil {
				return err
			}
		}
		if err := x.do(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

func (x *run) do(ctx context.Context, s Step) error {
	x.done, x.results = append(x.done, s), append(x.results, nil)
	switch s.Kind {
	case Restore, Upgrade:
		return x.move(ctx, s.Kind == Upgrade)
	case State:
		x.index, x.time, x.ledger.unseen = s.Index, s.Time, s.Index
		if err := x.player.Load(ctx, s); err != nil {
			return x.fail(err)
		}
		return x.fail(x.player.Check(ctx, fsm.Step{}))
	}
	result, err := x.player.Step(ctx, s)
	if err == nil || errors.Is(err, ErrBroken) {
		x.results[len(x.results)-1] = &result
	}
	x.index, x.time, x.due = max(x.index, s.Index), s.Time, result.Due
	return x.fail(cmp.Or(err, x.ledger.Add(batchOf(s), []fsm.Result{result})))
}

// move goes on with a new machine, which gets a snapshot of the present one.
func (x *run) move(ctx context.Context, upgrade bool) error {
	from := x.player
	before, err := from.Save(ctx, x.index, x.time)
	if errors.Is(err, fsm.ErrUnsupported) && !upgrade {
		return nil
	} else if err != nil {
		return x.fail(fmt.Errorf("the snapshot fails: %w", err))
	}
	x.isOld = x.isOld && !upgrade
	to, err := x.start(ctx, x.isOld)
	if err != nil {
		return err
	}
	rows, migrates := before.Data, upgrade && to.Opened.Capabilities.SQL
	if migrates && from.Opened.Capabilities.SQL { // as on a node
		before, err = from.Save(fsm.WithPages(ctx), x.index, x.time)
	}
	_ = from.Machine.Close()
	if x.player, x.ledger.has = to, to.Opened.Capabilities; err != nil {
		return x.fail(fmt.Errorf("the old version's pages fail: %w", err))
	}
	loading := ctx
	if upgrade {
		loading = fsm.WithHandover(ctx, fsm.Handover{DropFields: x.DropFields})
	}
	if err := to.Load(loading, before); err != nil {
		return x.fail(err)
	}
	if upgrade && (!migrates || to.Opened.Capabilities.KeepsValues) {
		after, err := to.Save(ctx, x.index, x.time)
		if err != nil {
			return x.fail(fmt.Errorf("the snapshot fails: %w", err))
		}
		if err := compareValues(bytes.NewReader(rows), bytes.NewReader(after.Data), migrates, x.DropFields); err != nil {
			return x.fail(err)
		}
	}
	return x.fail(to.Check(ctx, fsm.Step{}))
}

func compareValues(before, after io.Reader, isDatabase bool, drop []string) error {
	if isDatabase {
		return census.CompareTables(census.ReadTables(before), census.ReadTables(after), drop)
	}
	return census.Compare(census.Read(before), census.Read(after), drop)
}

// compare gives the steps that are done to the twin.
func (x *run) compare(ctx context.Context) error {
	twin, err := x.start(ctx, x.Old != nil)
	if err != nil {
		return err
	}
	defer twin.Machine.Close()
	one, other := "this replica", "one that gets batches and is never restored"
	if x.Old != nil {
		one, other = "the new version", "the old one"
	}
	for from, to := 0, 1; from < len(x.done); from, to = to, to+1 {
		if x.done[from].Kind == State {
			if err := twin.Load(ctx, x.done[from]); err != nil {
				return x.fail(fmt.Errorf("for %s, %w", other, err))
			}
		}
		if x.results[from] == nil {
			continue
		}
		for x.done[from].isCommand() && to < len(x.done) && x.done[to].Kind == Joined {
			to++
		}
		results, err := twin.Apply(ctx, x.done[from:to]...)
		if err == nil && to-from > 1 {
			err = twin.Check(ctx, fsm.Step{})
		}
		if err != nil {
			err = fmt.Errorf("for %s, %w", other, err)
		}
		for i := 0; i < len(results) && err == nil; i++ {
			if err = Same(one, *x.results[from+i], other, results[i]); err != nil && from+i+1 < to {
				err = fmt.Errorf("at step %d, %w", from+i+1, err)
			}
		}
		if err != nil {
			x.done = x.done[:to]
			x.isOld = x.Old != nil && !x.done.Upgrades()
			return x.fail(fmt.Errorf("%w: %w", ErrDiffers, err))
		}
	}
	return nil
}
