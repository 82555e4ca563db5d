package rollcall

import (
	"hash/maphash"
	"iter"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// The members that a recovery has left behind may be a majority of the old group, and of the old system
// group too. If they return, neither their engines nor their catalogue know of the recovery. So each
// greeting between two nodes lists the recoveries that they know of, and a replica
// of an earlier incarnation acknowledges nothing. Its node then has no system group to trust, and fetches the new
// catalogue. Only that retires the replica, so a recovery that never gets a leader costs no data.

// recoveries has the incarnations that the other nodes have named in their last greetings.
type recoveries struct {
	mu     sync.Mutex
	byNode map[engine.NodeID]map[engine.UUID]uint32
	latest atomic.Pointer[map[engine.UUID]testimony] // made from byNode, and never modified
}

type testimony struct {
	incarnation uint32
	witness     engine.NodeID
}

func newRecoveries() *recoveries {
	rs := &recoveries{byNode: map[engine.NodeID]map[engine.UUID]uint32{}}
	rs.publish()
	return rs
}

// knownRecoveries returns what this node tells the others.
func knownRecoveries(v *view.View, hosted iter.Seq[service.GroupInfo]) (out []*peerpb.Recovery) {
	tell := func(id engine.UUID, incarnation uint32) {
		if incarnation > 0 {
			out = append(out, &peerpb.Recovery{Group: append([]byte(nil), id[:]...), Incarnation: incarnation})
		}
	}
	for id, g := range v.ByID {
		tell(id, g.Incarnation)
	}
	// A recovery that the catalogue lacks may be an attempt that never gets a leader. It must not
	// stop the next attempt, with other peers.
	for g := range hosted {
		tell(g.ID, catalogue.LeastRival(g.Incarnation))
	}
	return out
}

// fingerprint changes with the recoveries, but not with their order.
func fingerprint(all []*peerpb.Recovery) (sum uint64) {
	for _, r := range all {
		sum += maphash.Comparable(fingerprintSeed, [2]uint64{maphash.Bytes(fingerprintSeed, r.Group), uint64(r.Incarnation)})
	}
	return sum
}

var fingerprintSeed = maphash.MakeSeed()

// put replaces what a node has said.
func (rs *recoveries) put(from engine.NodeID, said []*peerpb.Recovery) error {
	groups := map[engine.UUID]uint32{}
	for _, r := range said {
		id, err := peercalls.GroupID(r.Group)
		if err != nil {
			return err
		}
		groups[id] = max(groups[id], r.Incarnation)
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if !maps.Equal(rs.byNode[from], groups) {
		rs.byNode[from] = groups
		rs.publish()
	}
	return nil
}

// forget drops what some nodes have said.
func (rs *recoveries) forget(which func(engine.NodeID) bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for id := range rs.byNode {
		if which(id) {
			delete(rs.byNode, id)
			rs.publish()
		}
	}
}

func (rs *recoveries) publish() {
	latest := map[engine.UUID]testimony{}
	for node, groups := range rs.byNode {
		for id, incarnation := range groups {
			if incarnation > latest[id].incarnation {
				latest[id] = testimony{incarnation, node}
			}
		}
	}
	rs.latest.Store(&latest)
}

// Witness returns a node that knows of a later incarnation of a group, or "". It takes no lock.
func (rc *Caller) Witness(group engine.UUID, incarnation uint32) engine.NodeID {
	if t := (*rc.recovered.latest.Load())[group]; t.incarnation > incarnation {
		return t.witness
	}
	return ""
}
