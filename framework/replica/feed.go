package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/framework/replica/internal/poison"
	"github.com/diarchy/diarchy/framework/replica/internal/spool"
	"github.com/diarchy/diarchy/framework/replica/internal/staging"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
)

// A Feed is an export that never ends, for the continuous backup. It comes in parts, each in the format of an export: a
// state has no entries, and a piece has no state. A Joiner makes one export of a state and the pieces after it.
//
// Pieces have only what the replica has applied, so any replica's are true, also after it has been deposed or closed.
// A state is the engine's newest snapshot, so it mostly costs no capture, and has the digests.
//
// WriteState may run beside the other methods. Those must not run concurrently.
type Feed struct {
	group    *Group
	spool    *spool.Spool
	archived atomic.Pointer[service.Archived]
	behind   atomic.Pointer[Behind]
	check    atomic.Pointer[service.ArchiveCheck]
	reached  service.LogPoint // see Reach
	stored   atomic.Uint64    // the position of the last Drop
}

// Behind says since when the store has lacked entries, and why. The zero value means that it lacks none.
type Behind struct {
	Since time.Time
	Cause string
}

// SpoolLimits bound what a Feed keeps.
type SpoolLimits = spool.Limits

// A Backlog is what a Feed has after a position.
type Backlog = spool.Backlog

// A Part describes a state or a piece.
type Part struct {
	// After is the position after which a piece begins. For a state it is that of End.
	After engine.Position
	End   service.LogPoint
	// Decides is the first position about which a piece has a decision, or the outcome of an upgrade; 0 for none.
	// Whoever plays up to there needs this piece too.
	Decides engine.Position
	// Machines has the machine of a state, or those that a piece may change to.
	Machines []string
	// Replaces says that a piece has a restore, or an entry that accepts or rebuilds a replica's state. After those, the
	// entries before no longer tell what the state is.
	Replaces bool
}

// ErrGap means that a replica no longer has the entries that a piece needs.
var ErrGap = errors.New("neither the spool nor the log has the entries")

// Identity says which group the replica belongs to.
func (g *Group) Identity() engine.GroupIdentity { return g.cfg.Identity }

// Feed makes the replica keep what it applies from now on. It takes the place of an earlier one. The caller must
// close it, which it may do after the replica is closed.
func (g *Group) Feed(limits SpoolLimits) *Feed {
	f := &Feed{group: g}
	f.reached = f.Applied()
	f.spool = spool.New(f.reached, limits, func() (spool.File, error) { return g.a.staged.Temp(staging.Spooled) })
	g.a.feed.Store(f)
	return f
}

// feedApplied is called when the applier has gone on from a position, with entries that include all since.
func (a *applier) feedApplied(after engine.Position, entries []engine.Entry) {
	if f := a.feed.Load(); f != nil {
		if at, number, now, _ := a.progress.Get(); at == a.at { // not in a replay; and a.st may be ahead after a failure
			f.spool.Add(after, entries, service.LogPoint{Position: at, Number: number, Time: now})
		}
	}
}

// Close removes the spool.
func (f *Feed) Close() {
	f.group.a.feed.CompareAndSwap(f, nil)
	f.spool.Close()
}

// Ended is closed when the replica is.
func (f *Feed) Ended() <-chan struct{} { return f.group.closed }

// Grown gets a signal whenever the spool has grown by a segment.
func (f *Feed) Grown() <-chan struct{} { return f.spool.Grown() }

// Backlog describes what follows a position, as far as a piece of about that size reaches.
func (f *Feed) Backlog(after engine.Position, bytes int) Backlog {
	return f.spool.Backlog(after, bytes)
}

// Drop lets go of the entries up to a position, which the store has.
func (f *Feed) Drop(through engine.Position) {
	f.stored.Store(uint64(through))
	f.spool.Drop(through)
}

// Reach is Drop for a point of this replica's own past, after which the next piece begins. The point's time is 0 if the
// caller knows only its position.
func (f *Feed) Reach(p service.LogPoint) {
	f.reached = p
	f.Drop(p.Position)
}

// Publish puts into the replica's status how far the store has got. nil says nothing.
func (f *Feed) Publish(a *service.Archived) { f.archived.Store(a) }

func (f *Feed) published() *service.Archived {
	if f == nil {
		return nil
	}
	return f.archived.Load()
}

// PublishCheck sets ReplicaStatus.ArchiveCheck.
func (f *Feed) PublishCheck(c *service.ArchiveCheck) { f.check.Store(c) }

// Check returns what PublishCheck has set. It may be called at any time, and on nil.
func (f *Feed) Check() *service.ArchiveCheck {
	if f == nil {
		return nil
	}
	return f.check.Load()
}

// PublishBehind sets what Lag reports. nil says nothing.
func (f *Feed) PublishBehind(b *Behind) { f.behind.Store(b) }

// Lag returns ReplicaStatus.ArchiveLag. It may be called at any time, and on nil.
func (f *Feed) Lag() *service.ArchiveLag {
	if f == nil {
		return nil
	}
	switch b := f.behind.Load(); {
	case b == nil:
		return nil
	case b.Since.IsZero():
		return &service.ArchiveLag{}
	default:
		return &service.ArchiveLag{For: time.Since(b.Since), Cause: b.Cause}
	}
}

// AskLeader returns what the group's leader has published, or nil.
func (f *Feed) AskLeader(ctx context.Context) *service.Archived {
	c, leader := &f.group.cfg, f.group.consensus.status().Leader
	if leader == "" || leader == c.Self || c.AskPeer == nil {
		return nil
	}
	c.AskPeer(ctx, leader)
	if s, _ := c.peer(leader); s.Archived != nil && s.Archived.Incarnation == c.Identity.Incarnation {
		return s.Archived
	}
	return nil
}

// WriteState writes the newest snapshot, and takes one if that is before the given position. For position 0 it writes
// the state of the new group.
func (f *Feed) WriteState(ctx context.Context, atLeast engine.Position, w io.Writer) (Part, error) {
	g := f.group
	pass := g.a.passFor(life.Export)
	if err := pass.check(); err != nil {
		return Part{}, err
	}
	if g.consensus.status().Snapshot < atLeast {
		if g.a.needsOldSnapshot() {
			return Part{}, engine.ErrBusy.Because("the leader's file is damaged, so it takes no snapshot")
		}
		if _, err := g.a.takeSnapshot(ctx, forFeed); err != nil {
			return Part{}, err
		}
	}
	var at engine.Position
	var snapshot io.ReadCloser
	if atLeast > 0 {
		var err error
		if at, snapshot, err = g.consensus.openSnapshot(); err == nil {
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
	p := Part{After: at, End: service.LogPoint{Position: at, Number: info.Number, Time: info.Time}, Machines: []string{cmp.Or(info.Active.Name, g.cfg.MachineName)}}
	out := statefile.NewExportWriter(statefile.Paced(ctx, statefile.Within(ctx, w), g.cfg.Snapshots.BytesPerSec))
	defer out.Close()
	if err := out.Begin(f.head(&p, &info), payload); err != nil {
		return p, err
	}
	return p, cmp.Or(out.End(), pass.check())
}

// Runs returns what executes the replica's log, or nil while no machine has caught up.
func (f *Feed) Runs() *service.MachineBuild {
	if f.group.a.life().Phase() != life.Running {
		return nil
	}
	opened, active := f.group.a.handle.OpenedAs()
	return &service.MachineBuild{Machine: cmp.Or(active, f.group.cfg.MachineName), Build: fsmhandle.BuildOf(&opened)}
}

func (f *Feed) head(p *Part, first *statefile.Info) *statefile.ExportHead {
	h := f.group.consensus.exporter(0).describe(p.After, first)
	h.EndAt(p.End)
	h.Runs = f.Runs()
	return h
}

// WritePiece writes the entries from a position to the end of a Backlog. The error may match ErrGap.
func (f *Feed) WritePiece(ctx context.Context, after engine.Position, end service.LogPoint, w io.Writer) (Part, error) {
	p := pieceWriter{exporter: f.group.consensus.exporter(0), Part: Part{After: after, End: end}}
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
	log := f.group.consensus.exporter(0)
	for run := (spool.Run{}); after < last; after = run.End {
		if run = f.spool.Read(after, run); run.End <= after {
			return log.eachEntry(ctx, after, last, each)
		}
		if err := log.eachEntry(ctx, after, min(run.After, last), each); err != nil {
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
	*exporter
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
	return p.writeEntry(p.out, e)
}
