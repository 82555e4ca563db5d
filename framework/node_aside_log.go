package framework

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// logGate stops a follower's log at the reserve of the disk. The engine asks it before each new file, because a
// follower that catches up would fill the reserve sooner than anybody could look. health/aside_log.go has the rules.
type logGate struct {
	asked  atomic.Bool   // the log has needed a permit in this shortage
	closed atomic.Bool   // the last answer was no
	permit atomic.Uint64 // a result of health.Permits, which the part "aside" sets
	// afterRestart is a permit for the leader's snapshot that waits until the replica has been closed: its engine
	// may be waiting to store entries from before that snapshot, and they would take its room.
	afterRestart atomic.Uint64
	restart      chan struct{} // buffers one signal that afterRestart was set
	refused      atomic.Int64  // the size of the last snapshot that did not fit
}

var errWayBack = errors.New("it has stood aside, and starts anew in order to take its leader's snapshot")

// grant sets the permit, at once or by way of a restart.
func (g *logGate) grant(permit engine.Position) {
	if permit == 0 || permit == health.Unlimited || g.permit.Load() != 0 || !g.closed.Load() {
		g.afterRestart.Store(0)
		g.permit.Store(uint64(permit))
		return
	}
	g.afterRestart.Store(uint64(permit))
	notify.Poke(g.restart)
}

// noteClosed is called between two runs of the replica.
func (g *logGate) noteClosed() { g.permit.CompareAndSwap(0, g.afterRestart.Swap(0)) }

// mayGrow implements GroupConfig.MayGrow.
func (r *hosted) mayGrow(size, more int64) bool {
	gate, disk, may := &r.logGate, r.room.DiskNow(), true
	if health.NeedsPermit(disk, size, more) {
		gate.asked.Store(true)
		var s engine.Status
		if g := r.live.Load(); g != nil {
			s = g.EngineStatus()
		}
		may = health.MayGrow(r.cfg.ID, &s, engine.Position(gate.permit.Load()))
	}
	if may {
		r.room.Temp.GiveWay(more)
	}
	switch wasClosed := gate.closed.Swap(!may); {
	case !may && !wasClosed:
		disk.Resource = service.Disk
		r.log.Warn("replica stands aside", "group", r.info().Name, "because", health.DescribeShortage(r.cfg.Name, disk))
	case may && wasClosed:
		r.log.Info("replica comes back", "group", r.info().Name)
	}
	return may
}

// snapshotFits implements GroupConfig.SnapshotFits. Each node decides for its own disk. Another replica is only spared
// the transfer once it has said that it stands aside: it may turn out to have the snapshot's entries.
func (r *hosted) snapshotFits(receiver engine.NodeID, bytes int64) bool {
	if receiver != r.cfg.ID {
		s, _ := r.others.Heard.Replica(r.id, receiver)
		return s.Warning != health.WarningLogAside || !slices.ContainsFunc(r.room.Shortages(), func(short service.Shortage) bool {
			return short.Node == receiver && short.Resource == service.Disk && !health.SnapshotFits(short.Room, bytes)
		})
	}
	fits := health.SnapshotFits(r.room.Disk(), bytes)
	if !fits {
		r.logGate.refused.Store(bytes)
	}
	return fits
}

// LacksRoomFor implements room.Replicas.
func (rs *replicaSet) LacksRoomFor() (bytes int64) {
	for _, r := range rs.all().byID {
		if g, refused := r.live.Load(), r.logGate.refused.Load(); refused > 0 && g != nil && g.EngineStatus().Warning == engine.WarningNoRoomForSnapshot {
			bytes = max(bytes, refused)
		}
	}
	return bytes
}

// permitLogs renews the permits of the logs that have asked for one. A permit ends with its shortage.
func (a *aside) permitLogs(ctx context.Context, replicas []*asideReplica, disk service.Room) {
	replicas = slices.DeleteFunc(replicas, func(r *asideReplica) bool {
		if disk.Left() >= 0 {
			r.logGate.asked.Store(false)
			r.logGate.grant(0)
			r.permits = health.Permits{}
		}
		return !r.logGate.asked.Load() || time.Now().Before(r.permitAt)
	})
	if len(replicas) == 0 {
		return
	}
	answers := a.ask(ctx, replicas)
	for _, r := range replicas {
		r.logGate.grant(r.permits.Next(time.Now(), r.cfg.ID, r.id, answers, disk))
		r.permitAt = time.Now().Add(r.cfg.Tick)
	}
}
