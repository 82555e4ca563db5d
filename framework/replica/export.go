package replica

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/framework/replica/internal/staging"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// An export is a stored snapshot and the entries after it, as the engine has them. It is made without the
// applier and the machine, so it delays no command, and works while they hang. Which entries are retries,
// and which ticks and notices the machine got, a Playback finds out as every replica does.

// exportPatience is how long an export waits for the machine, which only has to tell the last number.
const exportPatience = time.Second

// Export, called on the leader, writes the oldest state from which this replica has the whole log, and that log.
func (g *Group) Export(ctx context.Context, w io.Writer) (rep service.SnapshotReport, err error) {
	pass := g.a.passFor(life.Export)
	committed, err := g.a.confirmLeader(ctx)
	if err = cmp.Or(err, pass.check()); err != nil {
		return rep, err
	}
	if g.a.life().Halt() == nil {
		wait, cancel := context.WithTimeout(ctx, exportPatience)
		_ = g.a.progress.WaitAt(wait, committed) // the report says if it has not got there
		cancel()
	}
	x := g.consensus.exporter(committed)
	file, rep, err := x.copyOldest(ctx)
	if err != nil {
		return rep, err
	}
	defer file.Remove()
	if err := pass.check(); err != nil {
		return rep, err
	}
	rep.Bytes, err = io.CopyBuffer(statefile.Within(ctx, w), file, make([]byte, statefile.ChunkBytes))
	return rep, err
}

// An exporter copies an export to the disk before it is sent, because the engine does not keep its log for a slow reader.
type exporter struct {
	*shared
	consensus *consensus
	committed engine.Position // the export reaches at least this far
}

func (c *consensus) exporter(committed engine.Position) *exporter {
	return &exporter{shared: c.shared, consensus: c, committed: committed}
}

// openState opens a snapshot. The reader is nil for the state of a new group.
type openState func() (engine.Position, io.ReadCloser, error)

func emptyState() (engine.Position, io.ReadCloser, error) { return 0, nil, nil }

// copyOldest tries the states that this replica may have, the oldest first.
func (x *exporter) copyOldest(ctx context.Context) (_ *staging.File, rep service.SnapshotReport, failure error) {
	select {
	case x.exportSlot <- struct{}{}:
		defer func() { <-x.exportSlot }()
	case <-ctx.Done():
		return nil, rep, engine.ErrDeadline.Because("another export is being written: %v", ctx.Err())
	}
	oldest, newest := x.consensus.openOldestSnapshot, x.consensus.openSnapshot
	// A new snapshot may take the log away during a copy. The state that is then the oldest still has a long one.
	for _, open := range []openState{emptyState, oldest, oldest, newest} {
		switch file, rep, err := x.copyFrom(ctx, open); {
		case err == nil, errors.Is(err, engine.ErrNoRoom), errors.Is(err, engine.ErrBusy), errors.Is(err, engine.ErrStopped):
			return file, rep, err
		case ctx.Err() != nil:
			return nil, rep, engine.ErrDeadline.Because("the export was not ready in time: %v", ctx.Err())
		case !errors.Is(err, engine.ErrNoSnapshot):
			failure = err
		}
	}
	if _, gone := errors.AsType[*engine.CompactedError](failure); gone || errors.Is(failure, errNoState) {
		return nil, rep, engine.ErrBusy.Because("the leader's log does not reach back to its snapshot now; retry")
	}
	return nil, rep, engine.ErrConflict.Because("the leader cannot read or copy its log (%s): 'diarchy group transfer' makes another replica the leader", failure)
}

func (x *exporter) copyFrom(ctx context.Context, open openState) (file *staging.File, rep service.SnapshotReport, err error) {
	at, snapshot, err := open()
	if err != nil {
		return nil, rep, err
	}
	if snapshot != nil {
		defer snapshot.Close()
	}
	if _, _, err := x.consensus.entries(at+1, 1); err != nil { // before the snapshot is copied in vain
		return nil, rep, err
	}
	if file, err = x.staged.Temp(staging.Export); err != nil {
		return nil, rep, err
	}
	if rep, err = x.write(ctx, at, snapshot, file); err == nil {
		err = file.Rewind()
	}
	if err != nil {
		file.Remove()
		return nil, rep, err
	}
	return file, rep, nil
}

func (x *exporter) write(ctx context.Context, at engine.Position, snapshot io.Reader, w io.Writer) (rep service.SnapshotReport, err error) {
	first, snapshot, err := peekInfo(snapshot)
	if err != nil {
		return rep, err
	}
	head := x.describe(at, &first)
	out := statefile.NewExportWriter(statefile.Paced(ctx, statefile.Within(ctx, w), x.cfg.Snapshots.BytesPerSec))
	defer out.Close()
	if err := out.Begin(head, snapshot); err != nil {
		return rep, err
	}
	if err := x.eachEntry(ctx, at, head.Last, func(e *engine.Entry) error { return x.writeEntry(out, e) }); err != nil {
		return rep, err
	}
	return head.SnapshotReport, out.End()
}

// peekInfo returns the description of a payload, which may be nil, and the whole payload again.
func peekInfo(payload io.Reader) (statefile.Info, io.Reader, error) {
	if payload == nil {
		return statefile.Info{}, nil, nil
	}
	var begun bytes.Buffer
	p, err := statefile.OpenPayload(io.TeeReader(payload, &begun))
	if err != nil {
		return statefile.Info{}, nil, err
	}
	p.Close()
	return p.Info, io.MultiReader(&begun, payload), nil
}

// eachEntry passes the entries of the engine's log in (after, last] to a function.
func (x *exporter) eachEntry(ctx context.Context, after, last engine.Position, each func(*engine.Entry) error) error {
	for next := after + 1; next <= last; {
		entries, through, err := x.consensus.entries(next, catchUpBytes)
		if err == nil && through < next && !notify.Sleep(ctx, 10*time.Millisecond) { // committed, but not announced yet
			err = ctx.Err()
		}
		for i := 0; err == nil && i < len(entries) && entries[i].Position <= last; i++ {
			err = each(&entries[i])
		}
		if err != nil {
			return err
		}
		next = max(next, through+1)
	}
	return nil
}

// describe returns the head of an export that begins with the given state, and ends now. It has the entries
// that are committed but not applied too, because the applier may have looked ahead at them.
func (x *exporter) describe(at engine.Position, first *statefile.Info) *statefile.ExportHead {
	c := x.cfg
	opened, _ := x.handle.OpenedAs()
	applied, number, groupTime, history := x.progress.Get()
	rep := service.SnapshotReport{
		Number: number, Position: applied, History: history, MachineName: opened.Name, MachineVersion: opened.Version, Skipped: *x.skipped.Load(),
	}
	if applied < at { // the machine has not loaded the snapshot yet
		rep, groupTime = x.snapshotReport(first, at), first.Time
	}
	rep.Export = &service.ExportReport{AfterNumber: first.Number, AfterTime: first.Time, Time: groupTime, Unexecuted: x.committed > rep.Position}
	return &statefile.ExportHead{
		Group: c.Identity.Name, GroupID: c.Identity.ID, Incarnation: c.Identity.Incarnation, SnapshotReport: rep,
		First: at, Last: max(rep.Position, x.committed, x.queue.Committed()), Active: first.Active.Name,
		FirstMachine: c.MachineName, FirstQuota: c.FirstQuota, CreatedLevel: c.CreatedLevel, Limits: c.Limits,
	}
}

var errRestoreIsGone = errors.New("the replica cannot read the backup that was restored")

// writeEntry writes an entry, and with a restore its backup.
func (x *exporter) writeEntry(out *statefile.ExportWriter, e *engine.Entry) error {
	hash, restores := codec.RestoredBy(e)
	if !restores {
		return out.Entry(e, nil)
	}
	backup, err := x.staged.Open(hash)
	if errors.Is(err, fs.ErrNotExist) && e.Position > x.consensus.status().Snapshot {
		return out.Entry(e, nil) // the restore was refused or is still to come, and no later state could begin the export
	} else if err != nil {
		return fmt.Errorf("%w at position %d: %w", errRestoreIsGone, e.Position, err)
	}
	defer backup.Close()
	return out.Entry(e, backup)
}
