package replica

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/service"
)

// A follower that stands aside for lack of disk has no room for the log that it has missed, even if the data has
// been deleted since. So its leader takes a snapshot once that fits on the follower's disk, and drops the log
// that the follower would ask for. The engine then sends the snapshot, as to any follower that is far behind.

// wayBack is what a leader remembers of that.
type wayBack struct {
	tried lastTry // only the goroutine of GiveUpRoom uses it
	taken atomic.Pointer[takenSnapshot]
}

type takenSnapshot struct {
	bytes int64
	at    time.Time
}

// snapshotFresh is how long the size of a snapshot stands for that of later ones.
const snapshotFresh = 10 * time.Second

// snapshotBytes returns health.Report.SnapshotBytes.
func (w *wayBack) snapshotBytes() int64 {
	if t := w.taken.Load(); t != nil && time.Since(t.at) < snapshotFresh {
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
		if short.Resource != service.Disk || short.Node == c.Self || c.PeerState == nil {
			continue
		}
		if s, ok := c.PeerState(short.Node); ok && s.Err == "" && (health.IsFull(&s) || health.NeedsSnapshot(s.Last, first)) {
			all = append(all, stuckPeer{s.Last, short.Free})
		}
	}
	return all
}

// keepsLogShort implements engine.Config.ShortOfDisk.
func (c *GroupConfig) keepsLogShort() bool {
	return c.shortOf(service.Disk)() || len(c.stuckPeers(0)) > 0
}

// ticksBeforeSnapshots has the number of ticks before each snapshot that openWayBack may need. Engines keep the log
// from their last snapshot but one, and vsr keeps up to 128 entries in any case.
var ticksBeforeSnapshots = [...]int{0, 1, 128}

// openWayBack does nothing unless this replica leads, and has stuck peers. Its own disk has so many free bytes.
func (g *Group) openWayBack(ctx context.Context, free int64) {
	s := g.consensus.status()
	if s.Role != engine.RoleLeader || g.consensus.volatile() {
		return
	}
	peers := g.cfg.stuckPeers(s.First)
	if len(peers) == 0 {
		return
	}
	var most int64
	for _, p := range peers {
		most = max(most, p.free)
	}
	if g.cfg.shortOf(service.Disk)() {
		most = min(most, free)
	}
	if !g.wayBack.tried.due(g.a.progress.position(), g.Usage().Size, most, time.Now()) {
		return
	}
	err := g.checkSnapshotFits(ctx, health.RoomForSnapshot(most))
	if err == nil {
		err = g.dropLogOf(ctx, peers)
	}
	if err != nil {
		g.cfg.Logger.Debug("no snapshot for a replica that stands aside", "err", err)
	}
}

// dropLogOf takes snapshots until the log has nothing left that the given replicas could go on with.
func (g *Group) dropLogOf(ctx context.Context, peers []stuckPeer) error {
	for _, ticks := range ticksBeforeSnapshots {
		for range ticks {
			if err := g.tickWithin(ctx, patienceOfLeader); err != nil {
				return err
			}
		}
		report, err := g.Snapshot(ctx)
		if err != nil {
			return err
		}
		if report.Bytes > 0 { // 0 if the engine had this snapshot already
			g.wayBack.taken.Store(&takenSnapshot{report.Bytes, time.Now()})
			first := g.consensus.status().First
			if !slices.ContainsFunc(peers, func(p stuckPeer) bool { return !health.NeedsSnapshot(p.last, first) }) {
				break
			}
		}
	}
	return nil
}

func (g *Group) tickWithin(ctx context.Context, patience time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	_, err := g.control(ctx, []byte{byte(controlTick)})
	return err
}
