package replay

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// A side is a playback of one program, and what its machines were given.
type side struct {
	*replica.Playback
	name   string        // that its machines must have; "" if the export does not tell
	player script.Player // the machine that was opened last, which is the one that runs

	steps  int   // so far
	step   *Step // of the last entry; nil if the machine got nothing for it
	lost   error // why that step has no result
	before int64 // the group's time before that entry

	// The side ends before the step with the count saveBefore. It then has that step and its state in "saved".
	saveBefore int
	saved      script.Script
}

func (r *Run) startSide(ctx context.Context, program Program) (s *side, err error) {
	s = &side{name: r.export.MachineName}
	c := replica.PlaybackConfig{Machines: func(name string) (fsm.Factory, error) {
		factory, err := program(name)
		return func(ctx context.Context) (fsm.Machine, error) {
			m, err := factory(ctx)
			if err != nil {
				return nil, err
			}
			return watched{m, s}, nil
		}, err
	}}
	if n := r.o.UntilNumber; n != nil {
		c.Unskipped = *n
	}
	if r.o.Dir != "" {
		if c.Dir, err = os.MkdirTemp(r.o.Dir, "replica-"); err != nil {
			return nil, err
		}
	}
	s.Playback, err = r.export.Play(ctx, c)
	return s, err
}

// next is Playback.Next. It returns a *Fault if the machine is lost in a step.
func (s *side) next() (note string, err error) {
	s.step = nil
	_, s.before = s.Now()
	if note, err = s.Next(); s.lost != nil {
		return "", &Fault{&s.step.Step, s.lost}
	}
	return note, err
}

var errSaved = errors.New("the state is saved")

func (s *side) apply(ctx context.Context, b fsm.Batch) (fsm.Result, error) {
	step := script.Step{Kind: script.Tick, Entry: fsm.Entry{Time: b.Time}, Notices: b.Notices, Late: b.Late.Fire, Seed: b.Seed}
	step.Punctual = s.player.Opened.Capabilities.LateTimers && !b.Late.Wait
	if len(b.Entries) > 0 {
		step.Kind, step.Entry = script.Command, b.Entries[0]
	}
	if s.steps++; s.steps == s.saveBefore {
		number, _ := s.Now()
		state, err := s.player.Save(ctx, number-uint64(len(b.Entries)), min(s.before, b.Time-int64(min(len(b.Notices), 1))))
		if err != nil {
			return fsm.Result{}, fmt.Errorf("take a snapshot: %w", err)
		}
		s.saved = script.Script{state, step}
		return fsm.Result{}, errSaved
	}
	s.step = &Step{Step: step}
	results, err := s.player.Apply(ctx, step)
	if s.lost = err; err != nil {
		return fsm.Result{}, err
	}
	s.step.Result = &results[0]
	return results[0], nil
}

// watched is a machine whose steps pass through a side.
type watched struct {
	fsm.Machine
	side *side
}

// SetLimits implements fsm.Limited.
func (m watched) SetLimits(commandBytes, resultBytes int) {
	if l, ok := m.Machine.(fsm.Limited); ok {
		l.SetLimits(commandBytes, resultBytes)
	}
}

// Open implements fsm.Machine.
func (m watched) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Machine.Open(ctx)
	if name := m.side.name; err == nil && name != "" && o.Name != name {
		err = fmt.Errorf("it is the machine %q, and the export is of %q", o.Name, name)
	}
	m.side.player = script.Player{Machine: m.Machine, Opened: o}
	return o, err
}

// Apply implements fsm.Machine.
func (m watched) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) (err error) {
	results[0], err = m.side.apply(ctx, b)
	return err
}

// Time formats a group's time so that --until reads it back exactly.
func Time(t int64) string { return time.Unix(0, t).UTC().Format("2006-01-02T15:04:05.000000000Z") }
