package script

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// ErrBroken marks the error with which a machine's invariant has failed.
var ErrBroken = errors.New("an invariant is broken")

// A Player gives steps to one opened machine. It keeps none of them, so a history of any length can
// pass through it.
type Player struct {
	Machine fsm.Machine
	Opened  fsm.Opened
	// Timeout limits each call; 0 for no limit.
	Timeout time.Duration
}

// Host stands for Batch.Host. No machine of a Player is opened a second time.
const Host = "script"

// Apply executes a tick, or commands in one batch, and returns a copy of the results.
func (p Player) Apply(ctx context.Context, steps ...Step) ([]fsm.Result, error) {
	b, results := batchOf(steps...), make([]fsm.Result, len(steps))
	if last := steps[len(steps)-1]; p.Opened.Capabilities.LateTimers && !last.Punctual {
		b.Late = fsm.Late{Wait: true, Fire: last.Late}
	}
	if p.Opened.Capabilities.Seeded {
		b.Seed = steps[0].Seed
	}
	if has := p.Opened.Capabilities; !has.Callers { // the steps may be another version's
		for i := range b.Entries {
			b.Entries[i].Caller = fsm.Caller{}
		}
		if b.Notices = nil; len(b.Entries) == 0 && !has.Ticks {
			return results, nil
		}
	}
	if err := Call(ctx, "Apply", p.Timeout, func(ctx context.Context) error { return p.Machine.Apply(ctx, b, results) }); err != nil {
		return nil, fmt.Errorf("the machine is lost: %w", err)
	}
	if len(b.Entries) == 0 {
		results[0].Value, results[0].Err = nil, "" // a host does not read them
	}
	return Copied(results), nil
}

func batchOf(steps ...Step) fsm.Batch {
	b := fsm.Batch{Host: []byte(Host)}
	for _, s := range steps {
		if b.Time, b.Notices = s.Time, slices.Clone(s.Notices); s.isCommand() {
			s.Data = bytes.Clone(s.Data)
			b.Entries = append(b.Entries, s.Entry)
		}
	}
	return b
}

// Step executes a tick or a command, and checks the invariant. With [ErrBroken], the result is valid.
func (p Player) Step(ctx context.Context, s Step) (fsm.Result, error) {
	results, err := p.Apply(ctx, s)
	if err != nil {
		return fsm.Result{}, err
	}
	return results[0], p.Check(ctx, fsm.Step{Entry: s.Entry, Notices: s.Notices, Result: results[0]})
}

// Check checks the machine's invariant, if it has one.
func (p Player) Check(ctx context.Context, last fsm.Step) error {
	if p.Opened.Invariant == nil {
		return nil
	}
	return Call(ctx, "the invariant", p.Timeout, func(ctx context.Context) error {
		switch err := p.Opened.Invariant(ctx, last); {
		case err == nil:
			return nil
		case ctx.Err() != nil, errors.Is(err, fsm.ErrLost), errors.Is(err, context.DeadlineExceeded):
			return fmt.Errorf("check the invariant: %w", err)
		default:
			return fmt.Errorf("%w: %.2000s", ErrBroken, err)
		}
	})
}

// Save returns the machine's snapshot, which must fit into memory, as the state at a number and a time.
func (p Player) Save(ctx context.Context, number uint64, time int64) (Step, error) {
	var b bytes.Buffer
	err := Call(ctx, "Snapshot", p.Timeout, func(ctx context.Context) error {
		s, err := p.Machine.Snapshot(ctx)
		if err != nil {
			return err
		}
		defer s.Release()
		_, err = s.WriteTo(&b)
		return err
	})
	return Step{Kind: State, Entry: fsm.Entry{Index: number, Time: time, Data: b.Bytes()}, Name: p.Opened.Name, Version: p.Opened.Version}, err
}

// Load restores a state.
func (p Player) Load(ctx context.Context, state Step) error {
	if p.Opened.Name != state.Name {
		return fmt.Errorf("the machine is called %q, so it gets no snapshot of %q", p.Opened.Name, state.Name)
	}
	info := fsm.SnapshotInfo{Index: state.Index, Time: state.Time, Name: state.Name, Version: state.Version, Size: -1, Host: []byte(Host)}
	if err := Call(ctx, "Restore", p.Timeout, func(ctx context.Context) error { return p.Machine.Restore(ctx, info, bytes.NewReader(state.Data)) }); err != nil {
		return fmt.Errorf("the restore fails: %w", err)
	}
	return nil
}
