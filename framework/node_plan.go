package framework

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// This file tells package plan which nodes are there and which are gone, according to gossip.

// candidates are the nodes that a group may be placed on: all nodes of the catalogue except
// those that are being drained, have been replaced, or count as gone in gossip.
func (r roster) candidates() []engine.NodeID {
	present := r.selfAnd("alive", "suspect", "unknown")
	ids := []engine.NodeID{}
	for id, c := range r.view.nodes {
		if (present[id] || !r.hasGossip) && c.Former == "" && !c.Draining {
			ids = append(ids, id)
		}
	}
	return service.SortedIDs(ids)
}

// absences has, for each node that is gone, the time at which this was first noticed.
type absences map[engine.NodeID]time.Time

// absences returns the nodes of the catalogue that are gone now.
func (r roster) absences(before absences, now time.Time) absences {
	present, gone := r.selfAnd("alive", "suspect"), absences{}
	for _, id := range slices.AppendSeq(r.view.state.Unregistered(), maps.Keys(r.view.nodes)) {
		if !present[id] {
			gone[id] = cmp.Or(before[id], now)
		}
	}
	return gone
}

// overdue returns the nodes whose replicas are to be replaced, because they have been gone for the
// given time. If that is 0, there are none.
func (r roster) overdue(gone absences, now time.Time, after time.Duration) (ids []engine.NodeID) {
	if after <= 0 || !r.hasGossip || r.isUpgrading() { // a node may be down only because it is being upgraded
		return nil
	}
	for id, since := range gone {
		if now.Sub(since) >= after {
			ids = append(ids, id)
		}
	}
	return service.SortedIDs(ids)
}
