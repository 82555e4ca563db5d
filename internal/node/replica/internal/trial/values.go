package trial

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/census"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// This file has the checks that only one replica makes in a trial: that the new version loses no values, and that a
// database can still be saved and loaded after its new steps. Both read a whole snapshot of either version.

// A countedSnapshot has its census once it is written, if the function "read" can make one.
type countedSnapshot[C any] struct {
	fsm.Snapshot
	read   func(io.Reader) *C
	census *C
}

func (s *countedSnapshot[C]) WriteTo(w io.Writer) (n int64, err error) {
	s.census, n, err = census.While(s.Snapshot, w, s.read)
	return n, err
}

// count takes a machine's snapshot only for its census.
func count[C any](ctx context.Context, m fsm.Machine, read func(io.Reader) *C, shown *Progress) (*C, error) {
	s, err := m.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	defer s.Release()
	c, _, err := census.While(s, statefile.Within(ctx, shown), read)
	return c, err
}

// loadAndCompareFields is for a new version in memory.
func (r *run) loadAndCompareFields(ctx context.Context) error {
	before := &countedSnapshot[census.Census]{Snapshot: r.state.Machine, read: census.Read}
	r.state.Machine = before
	if err := r.loadNext(ctx); err != nil || before.census == nil {
		return err
	}
	r.Progress.Enter("counting the new version's fields")
	after, err := count(ctx, r.next.Machine, census.Read, r.Progress)
	if err != nil {
		return fmt.Errorf("take its snapshot: %w", err)
	}
	r.rep.FieldsCompared = after != nil
	r.noteLoss(census.Compare(before.census, after, r.DropFields), true)
	return nil
}

// loadAndCheckSteps is for a database with new steps.
func (r *run) loadAndCheckSteps(ctx context.Context) error {
	before, err := r.loadAndCountRows(ctx)
	if err != nil {
		return err
	}
	after, err := r.reload(ctx)
	if err != nil {
		r.rep.Faults = append(r.rep.Faults, service.ValidText(err.Error()))
		return nil
	}
	r.rep.Reloaded, r.rep.FieldsCompared = true, before != nil && after != nil
	r.noteLoss(census.CompareTables(before, after, r.DropFields), r.next.Opened.Capabilities.KeepsValues)
	return nil
}

// loadAndCountRows returns the census from before the steps, or nil if the old version is no database.
func (r *run) loadAndCountRows(ctx context.Context) (*census.Tables, error) {
	switch {
	case r.Replay: // the steps have run already
		return nil, r.loadNext(ctx)
	case !r.state.Pages:
		before := &countedSnapshot[census.Tables]{Snapshot: r.state.Machine, read: census.ReadTables}
		r.state.Machine = before
		err := r.loadNext(ctx)
		return before.census, err
	case !r.rehearses: // pages cannot be counted, so they pass through a copy of the old version
		if err := r.copyOld(ctx); err != nil {
			return nil, err
		}
		defer r.old.instance.Close()
	}
	if err := r.loadNext(ctx); err != nil {
		return nil, err
	}
	r.Progress.Enter("counting the values from before the new steps")
	before, err := count(ctx, r.old.Machine, census.ReadTables, r.Progress)
	if err != nil { // the new steps may be made to mend just that
		r.warn("not checked for lost values: the running version cannot write its rows: %v", err)
	}
	return before, nil
}

// reload gives a snapshot of the new version to another machine of that version, as a backup or a new replica would.
// It returns the snapshot's census.
func (r *run) reload(ctx context.Context) (*census.Tables, error) {
	r.Progress.Enter("loading a snapshot of the new version")
	spare, err := r.open(instance.Spec{Version: r.To.Machine, Bytes: r.StateBytes})
	if err != nil {
		return nil, fmt.Errorf("to load its own snapshot, %w", err)
	}
	defer spare.instance.Close()
	s, err := r.next.Machine.Snapshot(ctx)
	if err == nil {
		defer s.Release()
		after := &countedSnapshot[census.Tables]{Snapshot: &shownSnapshot{Snapshot: s, progress: r.Progress}, read: census.ReadTables}
		state := r.state
		state.Machine, state.Info.MachineVersion = after, r.next.Opened.Version
		if err = spare.instance.Copy(ctx, &state); err == nil {
			return after.census, nil
		}
	}
	return nil, fmt.Errorf("after its migrations, the new version cannot save and load its state, as backups need: %w", err)
}

func (r *run) noteLoss(lost error, stops bool) {
	switch {
	case lost == nil, r.state.Info.Number == 0: // before its first command, a group has only the old version's defaults to lose
	case stops:
		r.rep.Faults = append(r.rep.Faults, service.ValidText(lost.Error()))
	default:
		r.warn("%v (a build with a library of an earlier release is not stopped for that)", lost)
	}
}

func (r *run) warn(format string, args ...any) {
	r.rep.Warnings = append(r.rep.Warnings, service.ValidText(fmt.Sprintf(format, args...)))
}

// newSteps returns how many migrations the new version has, which the running one lacks. The new version is still
// empty, and has run them all. If the running one does not tell, all count as new.
func (r *run) newSteps(ctx context.Context) (int, error) {
	steps, err := stepsOf(ctx, r.next.Opened.Select)
	if err != nil && r.next.Opened.Capabilities.KeepsValues { // other databases need not list their steps
		return 0, fmt.Errorf("count its migrations: %w", err)
	}
	done, _ := stepsOf(ctx, r.Select)
	return max(0, steps-done), nil
}

func stepsOf(ctx context.Context, run fsm.Select) (int, error) {
	if run == nil {
		return 0, fsm.ErrUnsupported
	}
	found, err := run(ctx, fsm.Statement{Text: "select count(*) from diarchy_migrations", RowsMax: 1, BytesMax: 1 << 10})
	var row [1]int
	if err == nil && (len(found.Rows) != 1 || json.Unmarshal(found.Rows[0], &row) != nil) {
		err = errors.New("the count is no number")
	}
	return row[0], err
}
