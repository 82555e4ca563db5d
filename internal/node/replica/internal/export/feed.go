package export

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
	"github.com/diarchy/diarchy/internal/node/replica/internal/progress"
	"github.com/diarchy/diarchy/internal/node/replica/internal/spool"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// A Feed cuts what a replica applies into the parts of an endless export. A spool keeps the entries until the backup
// destination has them, so that the engine may compact its log.
//
// The applier calls Add, and any goroutine may call WriteState, Stored and the methods for the status. The other methods
// must not run concurrently.
type Feed struct {
	exporter *Exporter
	progress *progress.Tracker
	runs     func() *service.MachineBuild
	spool    *spool.Spool
	reached  service.LogPoint // see Reach
	stored   atomic.Uint64    // the position of the last Drop

	// These are for the replica's status.
	archived atomic.Pointer[service.Archived]
	behind   atomic.Pointer[Behind]
	check    atomic.Pointer[service.ArchiveCheck]
}

// NewFeed returns a feed that begins at the replica's present position. The function returns the build that executes
// the log, or nil. The caller must close the feed.
func (x *Exporter) NewFeed(applied *progress.Tracker, runs func() *service.MachineBuild, limits spool.Limits) *Feed {
	f := &Feed{exporter: x, progress: applied, runs: runs}
	f.reached = f.Applied()
	f.spool = spool.New(f.reached, limits, func() (spool.File, error) { return x.cfg.Staged.Temp(staging.Spooled) })
	return f
}

// Add is called when the applier has gone on from one position to another, with entries that include all in between.
func (f *Feed) Add(after, to engine.Position, entries []engine.Entry) {
	if now := f.Applied(); now.Position == to { // otherwise this is a replay
		f.spool.Add(after, entries, now)
	}
}

// Close removes the spool.
func (f *Feed) Close() { f.spool.Close() }

// Stored returns the position of the last Drop.
func (f *Feed) Stored() engine.Position { return engine.Position(f.stored.Load()) }

// Applied returns the point that the replica has reached.
func (f *Feed) Applied() service.LogPoint {
	at, number, now, _ := f.progress.Get()
	return service.LogPoint{Position: at, Number: number, Time: now}
}

// Grown gets a signal whenever the spool has grown by a segment.
func (f *Feed) Grown() <-chan struct{} { return f.spool.Grown() }

// Backlog describes what follows a position, as far as a piece of about that size reaches.
func (f *Feed) Backlog(after engine.Position, bytes int) spool.Backlog {
	return f.spool.Backlog(after, bytes)
}

// Drop discards the entries up to a position, which the backup destination has.
func (f *Feed) Drop(through engine.Position) {
	f.stored.Store(uint64(through))
	f.spool.Drop(through)
}

// Reach is Drop for a point of this replica's own history, after which the next piece begins. The point's time is 0 if the
// caller knows only its position.
func (f *Feed) Reach(p service.LogPoint) {
	f.reached = p
	f.Drop(p.Position)
}

// A Part describes a state or a piece.
type Part struct {
	// After is the position after which a piece begins. For a state it is that of End.
	After engine.Position
	End   service.LogPoint
	// Decides is the first position about which a piece has a decision, or the outcome of an upgrade; 0 for none.
	// Whoever plays up to there needs this piece too.
	Decides engine.Position
	// Machines has the state machine of a state, or those that a piece may change to.
	Machines []string
	// Replaces says that a piece has a restore, or an entry that accepts or rebuilds a replica's state. After those, the
	// entries before no longer tell what the state is.
	Replaces bool
}

// ErrGap means that a replica no longer has the entries that a piece needs.
var ErrGap = errors.New("neither the spool nor the log has the entries")

// WriteState writes the newest snapshot, which must not be before the given position. For position 0 it writes the state
// of the new group.
func (f *Feed) WriteState(ctx context.Context, atLeast engine.Position, w io.Writer) (Part, error) {
	var at engine.Position
	var snapshot io.ReadCloser
	if atLeast > 0 {
		var err error
		if at, snapshot, err = f.exporter.cfg.Log.OpenSnapshot(); err == nil {
			defer snapshot.Close()
		} else if !errors.Is(err, engine.ErrNoSnapshot) {
			return Part{}, err
		}
	}
	if at < atLeast {
		return Part{}, engine.ErrBusy.Because("the replica has no snapshot at position %d yet", atLeast)
	}
	info, payload, err := peekInfo(snapshot)
	if err != nil {
		return Part{}, err
	}
	p := Part{After: at, End: service.LogPoint{Position: at, Number: info.Number, Time: info.Time}, Machines: []string{cmp.Or(info.Active.Name, f.exporter.cfg.FirstMachine)}}
	out := statefile.NewExportWriter(statefile.Paced(ctx, statefile.Within(ctx, w), f.exporter.cfg.BytesPerSec))
	defer out.Close()
	if err := out.Begin(f.head(&p, &info), payload); err != nil {
		return p, err
	}
	return p, out.End()
}

func (f *Feed) head(p *Part, first *statefile.Info) *statefile.ExportHead {
	h := f.exporter.cfg.Describe(p.After, 0, first)
	h.EndAt(p.End)
	h.Runs = f.runs()
	return h
}

// WritePiece writes the entries from a position to the end of a Backlog. The error may match ErrGap.
func (f *Feed) WritePiece(ctx context.Context, after engine.Position, end service.LogPoint, w io.Writer) (Part, error) {
	p := pieceWriter{exporter: f.exporter, Part: Part{After: after, End: end}}
	p.out = statefile.NewExportWriter(statefile.Within(ctx, w))
	defer p.out.Close()
	var follows statefile.Info // a Joiner compares it with the end of the part before
	if f.reached.Position == after {
		follows.Number, follows.Time = f.reached.Number, f.reached.Time
	}
	err := p.out.Begin(f.head(&p.Part, &follows), nil)
	if err == nil {
		err = f.eachEntry(ctx, after, end.Position, p.write)
	}
	if _, compacted := errors.AsType[*engine.CompactedError](err); compacted || errors.Is(err, errRestoreIsGone) {
		return p.Part, fmt.Errorf("%w: %w", ErrGap, err)
	} else if err != nil {
		return p.Part, err
	}
	return p.Part, p.out.End()
}

// eachEntry passes the applied entries in (after, last] to a function. It takes from the engine's log what the spool lacks.
func (f *Feed) eachEntry(ctx context.Context, after, last engine.Position, each func(*engine.Entry) error) error {
	for run := (spool.Run{}); after < last; after = run.End {
		if run = f.spool.Read(after, run); run.End <= after {
			return f.exporter.eachEntry(ctx, after, last, each)
		}
		if err := f.exporter.eachEntry(ctx, after, min(run.After, last), each); err != nil {
			return err
		}
		for e := range run.Entries {
			if max(after, run.After) < e.Position && e.Position <= last {
				if err := each(e); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// A pieceWriter notes in its Part what the entries are about.
type pieceWriter struct {
	exporter *Exporter
	Part
	out *statefile.ExportWriter
}

func (p *pieceWriter) write(e *engine.Entry) error {
	var decides engine.Position
	var machine string
	switch kind, d := codec.ControlOf(e); kind {
	case codec.ControlUpgrade:
		d.Uvarint()
		machine = d.Successor().Machine
	case codec.ControlRevert:
		machine = d.Restore(kind).Machine
	case codec.ControlReadmit:
		p.Replaces = true
	case codec.ControlUpgradeOutcome:
		decides = engine.Position(d.Uint64())
	case codec.ControlDecision:
		decision := poison.ReadDecision(&d)
		decides, machine = decision.At, decision.Machine
	}
	if _, restores := codec.RestoredBy(e); restores {
		p.Replaces = true
	}
	if decides != 0 && (p.Decides == 0 || decides < p.Decides) {
		p.Decides = decides
	}
	if machine != "" {
		p.Machines = append(p.Machines, machine)
	}
	return p.exporter.writeEntry(p.out, e)
}
