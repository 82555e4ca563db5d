package inspect

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// An operator's SQL statement runs in the state machine, beside the commands. Whoever may read a group may send one, so their
// number and their duration are limited: a database cannot reuse its write-ahead log during a read.

// DiskCheckEvery is how often a running statement checks whether the node is low on disk, because the write-ahead log
// grows meanwhile. Shorter statements run even then, so that an operator can see what takes the space. The budget for
// temporary files ends a sort before the disk runs low.
const DiskCheckEvery = 250 * time.Millisecond

var errFillsDisk = engine.ErrNoRoom.Because("the statement was ended, because the node is short of disk and a long one takes more: " +
	"select less, or use a copy (see 'diarchy backup sqlite')")

var errJustReplaced = engine.ErrMachineDown.Because("this replica's machine has just been replaced")

// selectsMax is how many statements run at once. Those of State, which runs one at a time, do not count.
const selectsMax = 2

// Select runs a statement on this replica's state machine (see service.Service.Select).
func (in *Inspector) Select(ctx context.Context, q service.SelectQuery) (service.Selection, error) {
	switch q.Limit = cmp.Or(q.Limit, service.SelectLimit); {
	case q.Limit < 0 || q.Limit > service.SelectLimitMax:
		return service.Selection{}, engine.ErrInvalid.Because("expected a limit from 1 to %d", service.SelectLimitMax)
	case q.Statement == "" || len(q.Statement) > service.StatementBytesMax:
		return service.Selection{}, engine.ErrInvalid.Because("a statement has 1 to %d bytes", service.StatementBytesMax)
	}
	if q.Consistency == service.Linearizable {
		if err := in.cfg.AwaitReadIndex(ctx); err != nil {
			return service.Selection{}, err
		}
	}
	if err := in.cfg.CheckFresh(ctx); err != nil {
		return service.Selection{}, err
	}
	limited, cancel := context.WithTimeout(ctx, selectTimeout(ctx))
	defer cancel()
	select {
	case in.selectSlots <- struct{}{}:
		defer func() { <-in.selectSlots }()
	case <-limited.Done():
		return service.Selection{}, engine.ErrDeadline.Because("%d other statements are running", selectsMax)
	}
	_, number, _, _ := in.cfg.Progress.Get()
	found, err := in.RunStatement(ctx, fsm.Statement{Text: q.Statement, RowsMax: q.Limit, BytesMax: service.SelectBytesMax})
	return service.Selection{Number: number, Columns: found.Columns, Rows: found.Rows, More: found.More}, err
}

// selectTimeout is how long a statement may wait for its turn, or run. It leaves the time to tell the caller why it has ended.
func selectTimeout(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(service.SelectTimeMax, time.Until(deadline)*19/20)
	}
	return service.SelectTimeMax
}

// RunStatement is an fsm.Select for whichever state machine runs now. Its errors are those of package engine.
func (in *Inspector) RunStatement(ctx context.Context, statement fsm.Statement) (fsm.Selection, error) {
	h, err := in.cfg.Handle.Acquire()
	if err != nil {
		return fsm.Selection{}, err
	}
	defer in.cfg.Handle.Release(h)
	run, replaced := in.cfg.Handle.SelectOf(h)
	if replaced {
		return fsm.Selection{}, errJustReplaced
	} else if run == nil {
		return fsm.Selection{}, engine.ErrUnsupported.Because("the machine of group %q keeps no database, so it has no SQL: send it a query", in.cfg.Group)
	}
	patience := selectTimeout(ctx)
	limited, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	budgeted, done := in.cfg.TempBudget.WatchReader(limited)
	defer done()
	watched, end := context.WithCancelCause(budgeted)
	defer end(nil)
	go func() {
		for notify.Sleep(watched, DiskCheckEvery) {
			if in.cfg.IsLowOnDisk() {
				end(errFillsDisk)
			}
		}
	}()
	found, err := run(watched, statement)
	switch {
	case h.IsSuperseded():
		err = errJustReplaced
	case err == nil:
		return found, nil
	case errors.Is(context.Cause(watched), engine.ErrNoRoom):
		err = context.Cause(watched)
	case ctx.Err() != nil:
		err = engine.ErrDeadline.Because("the statement was ended: %v", ctx.Err())
	case limited.Err() != nil, errors.Is(err, context.DeadlineExceeded): // a retry would only cost the same again
		err = engine.ErrInvalid.Because("the statement was ended after %s; none may take longer than %s, but one on a copy can: see 'diarchy backup sqlite'",
			patience.Round(100*time.Millisecond), service.SelectTimeMax)
	case errors.Is(err, fsm.ErrDamaged):
		err = in.cfg.OnCorruption(err)
	case errors.Is(err, fsm.ErrLost):
		err = engine.ErrConflict.Because("the machine was lost during the statement, which is not repeated: %s", service.ValidText(err.Error()))
	default:
		err = engine.ErrInvalid.Because("%.4000s", service.ValidText(err.Error()))
	}
	return fsm.Selection{}, err
}
