// Package replay runs a group's export on a machine at home, for 'diarchy plugin replay'.
//
// It does not decide what the machine gets: a replica.Playback does, with the code of every replica. This
// package stands between the two (side.go), judges each step with package script, and says where to stop.
package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// A Program returns what stands for one of the machines that the group has run.
type Program func(machine string) (fsm.Factory, error)

// Options configure a Run.
type Options struct {
	// Dir is a directory for the data of machines. The caller removes it. "" gives them none.
	Dir     string
	Program Program
	// Against, if set, runs beside Program, and must give the same results. Its invariant is not checked.
	Against Program
	// UntilNumber, if set, is the last command. UntilTime, unless it is 0, is the last time.
	UntilNumber *uint64
	UntilTime   int64
	// SkipInvariant does not check the invariant.
	SkipInvariant bool
	// Each, if set, gets every step.
	Each func(Step)
}

// A Step is a command or tick with its result, or only a note.
type Step struct {
	script.Step
	// Result is nil for a note, and if the machine was lost.
	Result *fsm.Result
	// Note says what else has happened to the group. Of the other fields only Time is then set.
	Note string
}

// A Fault is what a replay looks for. It wraps script.ErrBroken, script.ErrDiffers, or the error of a lost machine.
type Fault struct {
	// Step is the command or tick that shows the fault, or nil if a state that was loaded shows it.
	Step *script.Step
	Err  error
}

func (f *Fault) Unwrap() error { return f.Err }

func (f *Fault) Error() string {
	if f.Step == nil {
		return fmt.Sprintf("with the state that it has loaded, %v", f.Err)
	}
	return fmt.Sprintf("at %s, %v", f.Step, f.Err)
}

// A Run is one way through an export. It keeps no steps, so its memory does not grow with the file.
type Run struct {
	export     *replica.Export
	o          Options
	own, other *side // "other" only with Options.Against
}

// Start starts the machines with the export's first state. The run fails once ctx has ended.
func Start(ctx context.Context, x *replica.Export, o Options) (r *Run, err error) {
	switch first := x.Export; {
	case o.UntilNumber != nil && *o.UntilNumber < first.AfterNumber:
		return nil, fmt.Errorf("the export does not reach back to command %d: it begins after %d", *o.UntilNumber, first.AfterNumber)
	case o.UntilTime != 0 && o.UntilTime < first.AfterTime:
		return nil, fmt.Errorf("the export does not reach back to that time: it begins at %s", Time(first.AfterTime))
	}
	r = &Run{export: x, o: o}
	if r.own, err = r.startSide(ctx, o.Program); err != nil || o.Against == nil {
		return r, err
	}
	if r.other, err = r.startSide(ctx, o.Against); err != nil {
		r.own.Close()
		return nil, fmt.Errorf("the other version: %w", err)
	}
	return r, nil
}

// Close closes the machines.
func (r *Run) Close() {
	if r.own.Close(); r.other != nil {
		r.other.Close()
	}
}

// Opened describes the machine that runs now.
func (r *Run) Opened() fsm.Opened { return r.own.player.Opened }

// Now returns the number of the last command, and the group's time.
func (r *Run) Now() (number uint64, time int64) { return r.own.Now() }

// Agreement is that of replica.Playback.
func (r *Run) Agreement() (agreed, differs uint64) { return r.own.Agreement() }

// Play runs up to the end that the options name. It returns a *Fault if it has stopped at one.
func (r *Run) Play(ctx context.Context) error {
	err := r.check(ctx, nil)
	for err == nil && !r.hasArrived() {
		err = r.next(ctx)
	}
	switch number, _ := r.Now(); {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil && err != io.EOF:
		return err
	case r.o.UntilNumber != nil && number < *r.o.UntilNumber:
		return fmt.Errorf("the export has no command %d: it ends with %d", *r.o.UntilNumber, number)
	case r.o.UntilNumber != nil && number > *r.o.UntilNumber:
		return fmt.Errorf("the export has no command %d: the numbers jump over it, to %d", *r.o.UntilNumber, number)
	}
	return nil
}

func (r *Run) hasArrived() bool {
	number, _ := r.Now()
	return r.o.UntilNumber != nil && number >= *r.o.UntilNumber || r.o.UntilTime != 0 && r.own.NextTime() > r.o.UntilTime
}

// next plays one entry of the log.
func (r *Run) next(ctx context.Context) error {
	note, err := r.own.next()
	step := r.own.step
	if _, now := r.Now(); note != "" {
		r.tell(Step{Step: script.Step{Entry: fsm.Entry{Time: now}}, Note: note})
	}
	if step != nil {
		r.tell(*step)
	}
	if err == nil && (step != nil || note != "") {
		err = r.check(ctx, step)
	}
	if err == nil && r.other != nil {
		err = r.compare()
	}
	return err
}

func (r *Run) tell(s Step) {
	if r.o.Each != nil {
		r.o.Each(s)
	}
}

// check checks the invariant after a step, which is nil after a state was loaded.
func (r *Run) check(ctx context.Context, s *Step) error {
	if r.o.SkipInvariant {
		return nil
	}
	var last fsm.Step
	var fault Fault
	if s != nil {
		last, fault.Step = fsm.Step{Entry: s.Entry, Notices: s.Notices, Result: *s.Result}, &s.Step
	}
	if fault.Err = r.own.player.Check(ctx, last); fault.Err != nil {
		return &fault
	}
	return nil
}

// compare gives the other side the same entry. Only one of them may get a tick for it.
func (r *Run) compare() error {
	_, err := r.other.next()
	if f, ok := errors.AsType[*Fault](err); ok {
		return &Fault{f.Step, fmt.Errorf("%w: for the other version, %w", script.ErrDiffers, f.Err)}
	} else if err != nil {
		return fmt.Errorf("the other version: %w", err)
	}
	none := &Step{Result: &fsm.Result{}}
	own, other := cmp.Or(r.own.step, none), cmp.Or(r.other.step, none)
	if err := script.Same("this version", *own.Result, "the other", *other.Result); err != nil {
		return &Fault{&cmp.Or(r.own.step, other).Step, fmt.Errorf("%w: %w", script.ErrDiffers, err)}
	}
	return nil
}

// Query asks the machine in its present state.
func (r *Run) Query(ctx context.Context, data []byte) ([]byte, error) {
	number, time := r.Now()
	return r.own.player.Machine.Query(ctx, fsm.Query{Data: data, Index: number, Time: time})
}

// Backup writes the present state as a backup of the group.
func (r *Run) Backup(w io.Writer) (service.SnapshotReport, error) { return r.own.Backup(w) }

// Script returns the last command or tick, and the state before it. That state is gone by now, so it plays
// the export once more.
func (r *Run) Script(ctx context.Context) (script.Script, error) {
	if r.own.steps == 0 {
		return nil, errors.New("no command was replayed")
	}
	s, err := r.startSide(ctx, r.o.Program)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	for s.saveBefore = r.own.steps; s.saved == nil; {
		if _, err := s.next(); err != nil && s.saved == nil {
			return nil, err
		}
	}
	return s.saved, nil
}
