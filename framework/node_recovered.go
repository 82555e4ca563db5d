package framework

import (
	"errors"
	"fmt"
	"maps"
	"sync"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peerpb"
)

// The members that a recovery has left behind may be a majority of the old group, and of the old system
// group too. If they return, neither their engines nor their catalogue know of the recovery. So each
// greeting between two nodes lists the recoveries that they know of (node_rollcall.go), and a replica
// of an earlier incarnation is closed. Its node then has no system group to trust, fetches the new
// catalogue, and retires the replica for good.

var errLeftByRecovery = errors.New("the group was recovered without this replica")

// recoveries has the incarnations that each other node has named in its last greeting.
type recoveries struct {
	mu     sync.Mutex
	byNode map[engine.NodeID]map[engine.UUID]uint32
}

// knownRecoveries returns what this node tells the others.
func knownRecoveries(v *catalogueView, own *replicaTable) (out []*peerpb.Recovery) {
	tell := func(id engine.UUID, incarnation uint32) {
		if incarnation > 0 {
			out = append(out, &peerpb.Recovery{Group: append([]byte(nil), id[:]...), Incarnation: incarnation})
		}
	}
	for id, g := range v.byID {
		tell(id, g.Incarnation)
	}
	// A recovery that the catalogue lacks may be an attempt that never gets a leader. It must not
	// stop the next attempt, with other peers.
	for id, r := range own.byID {
		tell(id, catalogue.LeastRival(r.info().Incarnation))
	}
	return out
}

// put replaces what a node has said, and returns that by group.
func (rs *recoveries) put(from engine.NodeID, said []*peerpb.Recovery) (map[engine.UUID]uint32, error) {
	groups := map[engine.UUID]uint32{}
	for _, r := range said {
		id, err := wireUUID(r.Group)
		if err != nil {
			return nil, err
		}
		groups[id] = max(groups[id], r.Incarnation)
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.byNode[from] = groups
	return groups, nil
}

func (rs *recoveries) keepOnly(nodes map[engine.NodeID]bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	maps.DeleteFunc(rs.byNode, func(id engine.NodeID, _ map[engine.UUID]uint32) bool { return !nodes[id] })
}

// witness returns a node that knows of a later incarnation of a group, or "".
func (rs *recoveries) witness(group engine.UUID, incarnation uint32) (node engine.NodeID) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for id, groups := range rs.byNode {
		if groups[group] > incarnation {
			node = max(node, id)
		}
	}
	return node
}

// checkLeftBehind returns an error if the group has a later incarnation than the given one.
func (r *hosted) checkLeftBehind(incarnation uint32) error {
	if node := r.rollCall.recovered.witness(r.id, incarnation); node != "" {
		return fmt.Errorf("%w, as node %s knows (see \"Former members return\" in docs/troubleshooting.md)", errLeftByRecovery, r.views.get().nodeName(node))
	}
	return nil
}

// stopIfLeftBehind makes a replica of an earlier incarnation acknowledge no further request. The method "run"
// then closes it.
func (r *hosted) stopIfLeftBehind() {
	if err := r.checkLeftBehind(r.info().Incarnation); err != nil {
		r.leftBehind.Store(&err)
		select {
		case r.outdated <- struct{}{}:
		default:
		}
	}
}
