package supervisor

import (
	"errors"
	"slices"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/health"
)

// logGate stops a follower's log at the reserve of the disk. The engine asks it before each new file, because a
// follower that catches up would fill the reserve sooner than anybody could poll. health/aside_log.go has the rules.
type logGate struct {
	asked  atomic.Bool   // the log has needed a permit in this shortage
	closed atomic.Bool   // the last request to grow was refused
	permit atomic.Uint64 // a result of health.Permits, which package suspender sets
	// afterRestart is a permit for the leader's snapshot that waits until the replica has been closed: its engine
	// may be waiting to store entries from before that snapshot, and they would take its space.
	afterRestart atomic.Uint64
	restart      chan struct{} // buffers one signal that afterRestart was set
	refused      atomic.Int64  // the size of the last snapshot that did not fit
}

var errRestartForSnapshot = errors.New("it has stood aside, and starts anew in order to take its leader's snapshot")

// grant sets the permit, at once or through a restart.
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

// WantsLogPermit reports whether the log has reached the disk's reserve since the last RevokeLogPermit.
func (r *Replica) WantsLogPermit() bool { return r.logGate.asked.Load() }

// GrantLogPermit lets the log grow into the disk's reserve, as far as health.Permits has decided.
func (r *Replica) GrantLogPermit(permit engine.Position) { r.logGate.grant(permit) }

// RevokeLogPermit is called when the disk has free space again.
func (r *Replica) RevokeLogPermit() {
	r.logGate.asked.Store(false)
	r.logGate.grant(0)
}

// mayGrow implements GroupConfig.MayGrow.
func (r *Replica) mayGrow(size, more int64) bool {
	gate, disk, may := &r.logGate, r.cfg.Room.DiskNow(), true
	if health.NeedsPermit(disk, size, more) {
		gate.asked.Store(true)
		var s engine.Status
		if g := r.Live(); g != nil {
			s = g.EngineStatus()
		}
		may = health.MayGrow(r.cfg.ID, &s, engine.Position(gate.permit.Load()))
	}
	if may {
		r.cfg.Room.Temp.GiveWay(more)
	}
	switch wasClosed := gate.closed.Swap(!may); {
	case !may && !wasClosed:
		disk.Resource = service.Disk
		r.cfg.Log.Warn("replica stands aside", "group", r.Info().Name, "because", health.DescribeShortage(r.cfg.Name, disk))
	case may && wasClosed:
		r.cfg.Log.Info("replica comes back", "group", r.Info().Name)
	}
	return may
}

// snapshotFits implements GroupConfig.SnapshotFits. Each node decides for its own disk. Another replica is only spared
// the transfer once it has said that it is suspended: it may turn out to have the snapshot's entries.
func (r *Replica) snapshotFits(receiver engine.NodeID, bytes int64) bool {
	if receiver != r.cfg.ID {
		s, _ := r.cfg.Others.Heard.Replica(r.GroupID, receiver)
		return s.Warning != health.WarningLogAside || !slices.ContainsFunc(r.cfg.Room.Shortages(), func(short service.Shortage) bool {
			return short.Node == receiver && short.Resource == service.Disk && !health.SnapshotFits(short.Room, bytes)
		})
	}
	fits := health.SnapshotFits(r.cfg.Room.Disk(), bytes)
	if !fits {
		r.logGate.refused.Store(bytes)
	}
	return fits
}

// LacksRoomFor implements resources.Replicas.
func (sup *Supervisor) LacksRoomFor() (bytes int64) {
	for _, r := range sup.All().ByID {
		if g, refused := r.Live(), r.logGate.refused.Load(); refused > 0 && g != nil && g.EngineStatus().Warning == engine.WarningNoRoomForSnapshot {
			bytes = max(bytes, refused)
		}
	}
	return bytes
}
