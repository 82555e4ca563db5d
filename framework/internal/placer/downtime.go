package placer

import (
	"maps"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/internal/node/health"
)

// outageAfter is how long a node may be without a leader of the system group, before its counts start again. After an
// outage the nodes return one by one, and each gets the whole of ReplaceAfter.
const outageAfter = time.Minute

// Downtime counts for how long nodes have been gone while the cluster was up, which is what ReplaceAfter limits.
//
// Every replica of the system group counts, so a new leader continues. A node without a leader does not count, because
// it may be the one that is cut off. When it has one again, or has restarted, it adopts the counts of the others. After an
// outage of the whole cluster nobody has any. The zero value is ready, and it is safe for concurrent use.
type Downtime struct {
	mu         sync.Mutex
	counts     map[engine.NodeID]time.Duration
	hasLeader  bool      // at the last observation
	leaderSeen time.Time // the last observation with a leader
}

// observe reports whether this node may have missed a part of some absence, and should call adopt.
func (d *Downtime) observe(gone gossip.Absences, hasLeader bool, now time.Time) (hasMissed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	elapsed := now.Sub(d.leaderSeen)
	isOutage := elapsed > outageAfter // also if the process was frozen
	isCounting := hasLeader && d.hasLeader && !isOutage
	counts := make(map[engine.NodeID]time.Duration, len(gone))
	for id := range gone {
		switch before, wasGone := d.counts[id]; {
		case !wasGone || isOutage:
			counts[id] = 0
		case isCounting:
			counts[id] = before + elapsed
		default:
			counts[id] = before
		}
	}
	d.counts, d.hasLeader = counts, hasLeader
	if hasLeader {
		d.leaderSeen = now
	}
	return hasLeader && !isCounting && len(gone) > 0
}

// adopt takes over longer counts for the nodes that this node misses too, and that have not answered.
func (d *Downtime) adopt(answers health.Survey) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for id := range d.counts {
		for _, a := range answers {
			if a.Reached && !answers[id].Reached {
				d.counts[id] = max(d.counts[id], a.Info.Downtime[id])
			}
		}
	}
}

// Counts returns service.NodeInfo.Downtime.
func (d *Downtime) Counts(now time.Time) map[engine.NodeID]time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.counts) == 0 || now.Sub(d.leaderSeen) > outageAfter {
		return nil
	}
	return maps.Clone(d.counts)
}

// absences returns the counts as the times at which they would have begun. It returns false if this node does not count now.
func (d *Downtime) absences(now time.Time) (gossip.Absences, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	gone := gossip.Absences{}
	for id, count := range d.counts {
		gone[id] = now.Add(-count)
	}
	return gone, d.hasLeader
}
