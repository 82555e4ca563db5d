package replica

import (
	"cmp"
	"context"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/export"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/spool"
	"github.com/diarchy/diarchy/internal/node/replica/internal/timeline"
)

// A Feed is an export that never ends, for the continuous backup. It comes in parts, each in the format of an export: a
// state has no entries, and a piece has no state. A Joiner makes one export of a state and the pieces after it.
//
// Pieces have only what the replica has applied, so any replica's are true, also after it has been deposed or closed.
// A state is the engine's newest snapshot, so it mostly costs no capture, and has the digests.
//
// WriteState may run beside the other methods. Those must not run concurrently.
type Feed struct {
	group *Group
	feed  *export.Feed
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
var ErrGap = export.ErrGap

// Identity says which group the replica belongs to.
func (g *Group) Identity() engine.GroupIdentity { return g.cfg.Identity }

// Feed makes the replica keep what it applies from now on. It takes the place of an earlier one. The caller must
// close it, which it may do after the replica is closed.
func (g *Group) Feed(limits SpoolLimits) *Feed {
	f := &Feed{group: g}
	f.feed = g.consensus.exporter.NewFeed(g.a.progress, f.Runs, limits)
	g.a.feed.Store(f.feed)
	return f
}

// feedApplied is called when the applier has gone on from a position, with entries that include all since.
func (a *applier) feedApplied(after engine.Position, entries []engine.Entry) {
	if f := a.feed.Load(); f != nil {
		f.Add(after, a.at, entries)
	}
}

// Close removes the spool.
func (f *Feed) Close() {
	f.group.a.feed.CompareAndSwap(f.feed, nil)
	f.feed.Close()
}

// Ended is closed when the replica is.
func (f *Feed) Ended() <-chan struct{} { return f.group.closed }

// Grown gets a signal whenever the spool has grown by a segment.
func (f *Feed) Grown() <-chan struct{} { return f.feed.Grown() }

// Backlog describes what follows a position, as far as a piece of about that size reaches.
func (f *Feed) Backlog(after engine.Position, bytes int) Backlog { return f.feed.Backlog(after, bytes) }

// Drop lets go of the entries up to a position, which the store has.
func (f *Feed) Drop(through engine.Position) { f.feed.Drop(through) }

// Reach is Drop for a point of this replica's own past, after which the next piece begins. The point's time is 0 if the
// caller knows only its position.
func (f *Feed) Reach(p service.LogPoint) { f.feed.Reach(p) }

// Publish puts into the replica's status how far the store has got. nil says nothing.
func (f *Feed) Publish(a *service.Archived) { f.feed.Publish(a) }

// PublishCheck sets ReplicaStatus.ArchiveCheck.
func (f *Feed) PublishCheck(c *service.ArchiveCheck) { f.feed.PublishCheck(c) }

// Check returns what PublishCheck has set. It may be called at any time, and on nil.
func (f *Feed) Check() *service.ArchiveCheck {
	if f == nil {
		return nil
	}
	return f.feed.Check()
}

// PublishBehind sets what Lag reports. nil says nothing.
func (f *Feed) PublishBehind(b *Behind) { f.feed.PublishBehind((*export.Behind)(b)) }

// Lag returns ReplicaStatus.ArchiveLag. It may be called at any time, and on nil.
func (f *Feed) Lag() *service.ArchiveLag {
	if f == nil {
		return nil
	}
	return f.feed.Lag()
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
	p, err := f.feed.WriteState(ctx, atLeast, w)
	return Part(p), cmp.Or(err, pass.check())
}

// Runs returns what executes the replica's log, or nil while no machine has caught up.
func (f *Feed) Runs() *service.MachineBuild {
	if f.group.a.life().Phase() != life.Running {
		return nil
	}
	opened, active := f.group.a.handle.OpenedAs()
	return &service.MachineBuild{Machine: cmp.Or(active, f.group.cfg.MachineName), Build: fsmhandle.BuildOf(&opened)}
}

// WritePiece writes the entries from a position to the end of a Backlog. The error may match ErrGap.
func (f *Feed) WritePiece(ctx context.Context, after engine.Position, end service.LogPoint, w io.Writer) (Part, error) {
	p, err := f.feed.WritePiece(ctx, after, end, w)
	return Part(p), err
}

// A Recall says whether a point lies in a replica's past.
type Recall = timeline.Verdict

// The values of a Recall.
const (
	// PastUnknown: the replica no longer has the entries that would tell.
	PastUnknown = timeline.Unknown
	PastOwn     = timeline.Same
	PastForeign = timeline.Differs
)

// CatchUp returns once a quorum has confirmed that this replica leads, and it has applied all that was committed
// before the call. Until then, a point of the group's own past may seem foreign.
func (f *Feed) CatchUp(ctx context.Context, within time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	committed, err := f.group.a.confirmLeader(ctx)
	if err != nil {
		return err
	}
	if err := f.group.a.progress.WaitAt(ctx, committed); err != nil {
		return engine.ErrBusy.Because("the leader has not executed its log yet")
	}
	return nil
}

// Applied returns the point that the replica has reached.
func (f *Feed) Applied() service.LogPoint { return f.feed.Applied() }

// Recalls compares a point with this replica's past. The entries after the position "hint" are likely to tell.
func (f *Feed) Recalls(ctx context.Context, p service.LogPoint, hint engine.Position) (Recall, error) {
	return f.feed.Compare(ctx, p, hint)
}
