package reconciler

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/internal/node/health"
)

// leftovers deletes the files of replicas that have moved away. It does so only while
// the node is low on disk, and health.IsReplaced says when it may. Only the reconciler's goroutine uses it, so
// no replica starts meanwhile.
type leftovers struct {
	cfg *Config

	// unmarked is true for the removed replicas whose records could not be told so, as on a full disk.
	unmarked map[engine.UUID]bool
	next     time.Time // of the next sweep; zero before the first
}

// sweepTicks is the pause between sweeps. Each may keep the reconciler waiting for a node that does not respond.
const sweepTicks = 3

// sweep deletes the replicas that may go. The first call also ends a deletion that a crash has interrupted.
func (l *leftovers) sweep(ctx context.Context, v *view.View) {
	short := l.cfg.Room.Disk().Left() < 0
	if !l.next.IsZero() && (!short || time.Now().Before(l.next)) {
		return
	}
	if short {
		l.discardReplaced(ctx, v)
	}
	if err := l.cfg.Dir.RemoveDiscarded(); err != nil {
		l.cfg.Log.Error("the data of a moved replica could not be deleted", "err", err)
	}
	l.next = time.Now().Add(sweepTicks * l.cfg.Tick)
}

func (l *leftovers) discardReplaced(ctx context.Context, v *view.View) {
	var removed []*datadir.Record
	ask := map[engine.NodeID][]engine.UUID{}
	for id, g := range v.ByID {
		if l.cfg.Replicas.Get(id) != nil || !l.cfg.Dir.Has(id) {
			continue
		}
		if record, _ := l.cfg.Dir.ReadGroup(id); record != nil && (record.Removed || l.unmarked[id]) {
			removed = append(removed, record)
			for _, node := range g.Placed {
				ask[node] = append(ask[node], id)
			}
		}
	}
	answers := l.cfg.Survey.AskNodes(ctx, ask)
	for _, record := range removed {
		g := v.ByID[record.Group.ID]
		if !health.IsReplaced(l.cfg.ID, record.Group.Incarnation, g, answers.On(g.ID)) {
			continue
		}
		l.cfg.Log.Warn("the data of a moved replica is deleted, because the node is short of disk", "group", g.Name)
		if err := l.cfg.Dir.Discard(g.ID); err != nil {
			l.cfg.Log.Error("the data of a moved replica could not be deleted", "group", g.Name, "err", err)
		}
		delete(l.unmarked, g.ID)
	}
}
