package replica

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// A roomMaker takes snapshots in a shortage, so that the engine can shorten the log: for this replica's node, and on
// a leader for other members. Snapshots are costly, so the pauses between them outlive a term. Only the goroutine of
// GiveUpRoom uses it, apart from the method snapshotBytes.
type roomMaker struct {
	*member
	group            *Group
	forSelf, forPeer lastTry
	taken            atomic.Pointer[takenSnapshot] // the last one for a peer
}

// lastTry is the last time that GiveUpRoom has tried a snapshot.
type lastTry struct {
	at          engine.Position
	state, free int64 // the size that the machine counts, and the disk's free bytes
	pause       time.Duration
	next        time.Time
}

// due reports whether to try again, and notes that. While the state does not shrink and the disk gets
// no more room, snapshots evidently do not help, so the pauses between them grow.
func (l *lastTry) due(at engine.Position, state, free int64, now time.Time) bool {
	pause := min(max(2*l.pause, time.Second), nudgePauseMax)
	switch {
	case at <= l.at:
		return false
	case state < l.state-l.state/16, free-l.free > l.free/8:
		pause = 0
	case now.Before(l.next):
		return false
	}
	*l = lastTry{at, state, free, pause, now.Add(pause)}
	return true
}

// GiveUpRoom gets rid of what this replica can do without, while its own node is short and its disk has
// so many free bytes. It may take a snapshot, so that the engine can shorten the log. A leader also does
// that for a member whose disk is short. Only one goroutine may call it.
func (g *Group) GiveUpRoom(ctx context.Context, free int64) {
	g.roomMaker.openWayBack(ctx, free)
	if g.leaderLoop.shouldMakeWay() && g.MustLead() == nil {
		g.leaderLoop.wake()
	}
	g.roomMaker.shrink(ctx, free)
}

// shrink frees room on this replica's own node.
func (r *roomMaker) shrink(ctx context.Context, free int64) {
	memory, volatile := r.cfg.shortOf(service.Memory)(), r.consensus.volatile()
	if memory {
		r.tail.Trim(r.cfg.Queues.TailBytes / 8)
		r.events.Trim(r.cfg.Queues.TailBytes / 8)
	}
	if volatile && !memory || !volatile && !r.cfg.shortOf(service.Disk)() {
		return
	}
	at := r.progress.Position()
	backlog, _ := r.consumers.Load().Backlog()
	if at <= r.consensus.status().Snapshot || r.snapshotsFail() || !r.forSelf.due(at, r.group.Usage().Size+int64(backlog), free, time.Now()) {
		return
	}
	var err error
	if !volatile {
		err = r.checkSnapshotFits(ctx, health.RoomForSnapshot(free))
	}
	if err == nil {
		_, err = r.takeSnapshot(ctx, forOwnSnapshot)
	} else if errors.Is(err, errDoesNotFit) {
		err = r.makeRoomForSnapshot(ctx, free)
	}
	if err != nil {
		r.cfg.Logger.Debug("no snapshot to free room", "err", err)
	}
}

// makeRoomForSnapshot deletes the older snapshots if a new one fits in their place, and lets the next call of GiveUpRoom take
// it. They are kept in case the newest is damaged, so only a replica that could get its leader's state does without them.
func (r *roomMaker) makeRoomForSnapshot(ctx context.Context, free int64) error {
	d, s := r.consensus.snapshotDropper(), r.consensus.status()
	if d == nil || s.Leader == "" || s.Leader == r.cfg.Self {
		return errDoesNotFit
	}
	older := d.OlderSnapshotBytes()
	if older == 0 {
		return errDoesNotFit
	}
	if err := r.checkSnapshotFits(ctx, min(older, health.RoomForSnapshot(free+older))); err != nil {
		return err
	}
	if err := d.DropOlderSnapshots(); err != nil {
		return err
	}
	r.cfg.Logger.Info("the older snapshot is deleted, to make room for a new one", "bytes", older)
	r.forSelf = lastTry{}
	return nil
}

var errDoesNotFit = errors.New("it does not fit on the disk")

// checkSnapshotFits makes a snapshot without storing it. Nothing else tells its size: it is compressed,
// and the state may have shrunk since the last one.
func (r *roomMaker) checkSnapshotFits(ctx context.Context, room int64) error {
	return r.captures.withState(ctx, forMeasuring, func(ctx context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
		defer w.Machine.Release()
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		w.Ctx, w.Progress = ctx, func(written int64) {
			if written > room {
				cancel(errDoesNotFit)
			}
		}
		_, err := w.WriteTo(io.Discard)
		return cmp.Or(context.Cause(ctx), err)
	})
}

// A follower that stands aside for lack of disk has no room for the log that it has missed, even if the data has
// been deleted since. So its leader takes a snapshot once that fits on the follower's disk, and drops the log
// that the follower would ask for. The engine then sends the snapshot, as to any follower that is far behind.

type takenSnapshot struct {
	bytes int64
	at    time.Time
}

// snapshotFresh is how long the size of a snapshot stands for that of later ones.
const snapshotFresh = 10 * time.Second

// snapshotBytes returns health.Report.SnapshotBytes.
func (r *roomMaker) snapshotBytes() int64 {
	if t := r.taken.Load(); t != nil && time.Since(t.at) < snapshotFresh {
		return t.bytes
	}
	return 0
}

// stuckPeer is another replica whose node is short of disk, and that does not follow the log.
type stuckPeer struct {
	last engine.Position
	free int64
}

// stuckPeers returns those replicas, as far as the node has asked for them. This replica's log begins at "first".
func (c *GroupConfig) stuckPeers(first engine.Position) (all []stuckPeer) {
	for _, short := range c.shortages() {
		if short.Resource != service.Disk || short.Node == c.Self {
			continue
		}
		if s, ok := c.peer(short.Node); ok && s.Err == "" && (health.IsFull(&s) || health.NeedsSnapshot(s.Last, first)) {
			all = append(all, stuckPeer{s.Last, short.Free})
		}
	}
	return all
}

// keepsLogShort implements engine.Config.ShortOfDisk.
func (s *shared) keepsLogShort() bool {
	c := s.cfg
	return s.isCuttingLog.Load() || c.shortOf(service.Disk)() || len(c.stuckPeers(0)) > 0 || c.ShortLog != nil && c.ShortLog()
}

// ticksBeforeSnapshots has the number of ticks before each snapshot that openWayBack may need. Engines keep the log
// from their last snapshot but one, and vsr keeps up to 128 entries in any case.
var ticksBeforeSnapshots = [...]int{0, 1, entriesKeptMax}

const entriesKeptMax = 128

// openWayBack does nothing unless this replica leads, and has stuck peers. Its own disk has so many free bytes.
func (r *roomMaker) openWayBack(ctx context.Context, free int64) {
	s := r.consensus.status()
	if s.Role != engine.RoleLeader || r.consensus.volatile() || !r.consensus.trimsLog() || r.snapshotsFail() {
		return
	}
	peers := r.cfg.stuckPeers(s.First)
	if len(peers) == 0 {
		return
	}
	var most int64
	for _, p := range peers {
		most = max(most, p.free)
	}
	if r.cfg.shortOf(service.Disk)() {
		most = min(most, free)
	}
	if !r.forPeer.due(r.progress.Position(), r.group.Usage().Size, most, time.Now()) {
		return
	}
	err := r.checkSnapshotFits(ctx, health.RoomForSnapshot(most))
	if err == nil {
		err = r.dropLogOf(ctx, peers)
	}
	if err != nil {
		r.cfg.Logger.Debug("no snapshot for a replica that stands aside", "err", err)
	}
}

// dropLogOf takes snapshots until the log has nothing left that the given replicas could go on with.
func (r *roomMaker) dropLogOf(ctx context.Context, peers []stuckPeer) error {
	for _, ticks := range ticksBeforeSnapshots {
		for range ticks {
			if err := r.group.proposer.tick(ctx); err != nil {
				return err
			}
		}
		report, err := r.takeSnapshot(ctx, forOwnSnapshot)
		if err != nil {
			return err
		}
		if report.Bytes > 0 { // 0 if the engine had this snapshot already
			r.taken.Store(&takenSnapshot{report.Bytes, time.Now()})
			first := r.consensus.status().First
			if !slices.ContainsFunc(peers, func(p stuckPeer) bool { return !health.NeedsSnapshot(p.last, first) }) {
				break
			}
		}
	}
	return nil
}

// ShortenLog takes one step towards logs that begin after a position, while GroupConfig.ShortLog is true. Engines keep some
// entries, and the log since their last snapshot but one. So a leader adds ticks, and each replica may need several calls.
func (g *Group) ShortenLog(ctx context.Context, past engine.Position) error {
	if !g.a.life().IsSound() || g.a.snapshotsFail() || g.a.needsOldSnapshot() {
		return errors.New("the replica cannot take a snapshot")
	}
	if g.MustLead() == nil {
		for range entriesKeptMax {
			if err := g.proposer.tick(ctx); err != nil {
				return err
			}
		}
	}
	s := g.consensus.status()
	if s.First > past && s.Snapshot >= past || g.a.progress.Position() <= s.Snapshot {
		return nil
	}
	_, err := g.a.takeSnapshot(ctx, forSnapshot)
	return err
}
