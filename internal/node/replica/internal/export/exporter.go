package export

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/eras"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// A Log is a replica's committed log and its snapshots, as package eras has them. Any goroutine may call its methods.
type Log interface {
	Entries(from engine.Position, maxBytes int) (_ []engine.Entry, through engine.Position, _ error)
	OpenSnapshot() (engine.Position, io.ReadCloser, error)
	OpenOldestSnapshot() (engine.Position, io.ReadCloser, error)
	Status() engine.Status
}

// Config has what an Exporter needs of its replica. Any goroutine may call its functions.
type Config struct {
	Log Log
	// Scan passes the committed entries from a position on to a function, until that returns false.
	Scan func(from engine.Position, visit func(*engine.Entry) bool) (next engine.Position, err error)
	// Describe returns the head of an export that begins with the state "first", and reaches at least to "committed".
	Describe     func(at, committed engine.Position, first *statefile.Info) *statefile.ExportHead
	Staged       *staging.Store // has the backups that were restored, and makes temporary files
	BytesPerSec  int64          // how fast a state is copied
	FirstMachine string         // the state machine that the group was created with
}

// An Exporter writes one replica's exports. It is safe for concurrent use.
type Exporter struct {
	cfg  Config
	slot chan struct{} // holds one token while an export is copied to the disk
}

// New returns the exporter of a replica.
func New(c Config) *Exporter { return &Exporter{cfg: c, slot: make(chan struct{}, 1)} }

// readBytesMax limits one read of the log.
const readBytesMax = 4 << 20

// OpenState opens a snapshot. The reader is nil for the state of a new group.
type OpenState func() (engine.Position, io.ReadCloser, error)

// EmptyState is the OpenState of a new group.
func EmptyState() (engine.Position, io.ReadCloser, error) { return 0, nil, nil }

// CopyOldest writes an export to a temporary file, because the engine does not keep its log for a slow reader. The export
// begins with the oldest state from which the replica has the whole log, and reaches at least to "committed". The caller
// must remove the file.
func (x *Exporter) CopyOldest(ctx context.Context, committed engine.Position) (_ *staging.File, rep service.SnapshotReport, failure error) {
	select {
	case x.slot <- struct{}{}:
		defer func() { <-x.slot }()
	case <-ctx.Done():
		return nil, rep, engine.ErrDeadline.Because("another export is being written: %v", ctx.Err())
	}
	oldest, newest := x.cfg.Log.OpenOldestSnapshot, x.cfg.Log.OpenSnapshot
	// A new snapshot may take the log away during a copy. The state that is then the oldest still has a long one.
	for _, open := range []OpenState{EmptyState, oldest, oldest, newest} {
		switch file, rep, err := x.copyFrom(ctx, open, committed); {
		case err == nil, errors.Is(err, engine.ErrNoRoom), errors.Is(err, engine.ErrBusy), errors.Is(err, engine.ErrStopped):
			return file, rep, err
		case ctx.Err() != nil:
			return nil, rep, engine.ErrDeadline.Because("the export was not ready in time: %v", ctx.Err())
		case !errors.Is(err, engine.ErrNoSnapshot):
			failure = err
		}
	}
	if _, gone := errors.AsType[*engine.CompactedError](failure); gone || errors.Is(failure, eras.ErrNoState) {
		return nil, rep, engine.ErrBusy.Because("the leader's log does not reach back to its snapshot now; retry")
	}
	return nil, rep, engine.ErrConflict.Because("the leader cannot read or copy its log (%s): 'diarchy group transfer' makes another replica the leader", failure)
}

func (x *Exporter) copyFrom(ctx context.Context, open OpenState, committed engine.Position) (file *staging.File, rep service.SnapshotReport, err error) {
	at, snapshot, err := open()
	if err != nil {
		return nil, rep, err
	}
	if snapshot != nil {
		defer snapshot.Close()
	}
	if _, _, err := x.cfg.Log.Entries(at+1, 1); err != nil { // before the snapshot is copied in vain
		return nil, rep, err
	}
	if file, err = x.cfg.Staged.Temp(staging.Export); err != nil {
		return nil, rep, err
	}
	if rep, err = x.Write(ctx, at, committed, snapshot, file); err == nil {
		err = file.Rewind()
	}
	if err != nil {
		file.Remove()
		return nil, rep, err
	}
	return file, rep, nil
}

// Write writes an export that begins with the snapshot at a position, and reaches at least to "committed".
func (x *Exporter) Write(ctx context.Context, at, committed engine.Position, snapshot io.Reader, w io.Writer) (rep service.SnapshotReport, err error) {
	first, snapshot, err := peekInfo(snapshot)
	if err != nil {
		return rep, err
	}
	head := x.cfg.Describe(at, committed, &first)
	out := statefile.NewExportWriter(statefile.Paced(ctx, statefile.Within(ctx, w), x.cfg.BytesPerSec))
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
func (x *Exporter) eachEntry(ctx context.Context, after, last engine.Position, each func(*engine.Entry) error) error {
	for next := after + 1; next <= last; {
		entries, through, err := x.cfg.Log.Entries(next, readBytesMax)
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

var errRestoreIsGone = errors.New("the replica cannot read the backup that was restored")

// writeEntry writes an entry, and with a restore its backup.
func (x *Exporter) writeEntry(out *statefile.ExportWriter, e *engine.Entry) error {
	hash, restores := codec.RestoredBy(e)
	if !restores {
		return out.Entry(e, nil)
	}
	backup, err := x.cfg.Staged.Open(hash)
	if errors.Is(err, fs.ErrNotExist) && e.Position > x.cfg.Log.Status().Snapshot {
		return out.Entry(e, nil) // the restore was refused or is still to come, and no later state could begin the export
	} else if err != nil {
		return fmt.Errorf("%w at position %d: %w", errRestoreIsGone, e.Position, err)
	}
	defer backup.Close()
	return out.Entry(e, backup)
}
