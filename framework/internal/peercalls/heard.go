package peercalls

import (
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
)

// Heard holds the last status received from other nodes and their replicas. It cannot
// outgrow the cluster, because Sweep drops nodes that have left the cluster.
type Heard struct {
	mu       sync.Mutex
	nodes    map[engine.NodeID]heardNode
	replicas map[replicaKey]heardReplica
}

type replicaKey struct {
	group engine.UUID
	node  engine.NodeID
}

type heardReplica struct {
	status service.ReplicaStatus
	at     time.Time
}

type heardNode struct {
	info   service.NodeInfo
	at     time.Time
	misses int       // calls in a row without an answer
	silent time.Time // when the first call without an answer was made
}

// NewHeard knows nothing yet.
func NewHeard() *Heard {
	return &Heard{nodes: map[engine.NodeID]heardNode{}, replicas: map[replicaKey]heardReplica{}}
}

// A replica's status is valid for validFor. It becomes invalid earlier if its node has
// missed more than one call and has been silent for silentFor. The followers of a quiet
// group are asked only every QuietPolls ticks, so validFor must be longer than this
// interval.
const (
	validFor   = 15 * time.Second
	silentFor  = 4 * time.Second
	QuietPolls = 10
)

// Replica implements GroupConfig.PeerState.
func (h *Heard) Replica(group engine.UUID, node engine.NodeID) (service.ReplicaStatus, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r, ok := h.replicas[replicaKey{group, node}]
	if !ok || time.Since(r.at) > validFor || h.nodes[node].isSilent() {
		return service.ReplicaStatus{}, false
	}
	return r.status, true
}

func (n heardNode) isSilent() bool { return n.misses > 1 && time.Since(n.silent) > silentFor }

// Missed records that a node did not answer a call made at the given time.
func (h *Heard) Missed(id engine.NodeID, asked time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := h.nodes[id]
	if n.misses++; n.misses == 1 {
		n.silent = asked
	}
	h.nodes[id] = n
}

// Node returns what a node has last said about itself, however long ago.
func (h *Heard) Node(id engine.NodeID) service.NodeInfo {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.nodes[id].info
}

// Unseen returns the nodes that the given node considers dead according to gossip, or nil if
// the given node has not answered recently.
func (h *Heard) Unseen(id engine.NodeID) []engine.NodeID {
	h.mu.Lock()
	defer h.mu.Unlock()
	n, ok := h.nodes[id]
	if !ok || time.Since(n.at) > validFor || n.isSilent() {
		return nil
	}
	return n.info.Unseen
}

// Shortages returns what the nodes that have answered lately are short of.
func (h *Heard) Shortages() (all []service.Shortage) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, n := range h.nodes {
		if time.Since(n.at) > validFor {
			continue
		}
		for _, r := range n.info.Short {
			all = append(all, service.Shortage{Node: id, Name: n.info.Name, Room: r, StandsAside: n.info.StandsAside})
		}
	}
	return all
}

func (h *Heard) put(info service.NodeInfo, reports map[engine.UUID]health.Report) {
	now := time.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.nodes[info.ID] = heardNode{info: info, at: now}
	for group, rep := range reports {
		h.replicas[replicaKey{group, info.ID}] = heardReplica{rep.Status, now}
	}
}

// Sweep drops statuses that are too old, and the nodes for which the given function returns
// false.
func (h *Heard) Sweep(keep func(engine.NodeID) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for k, r := range h.replicas {
		if time.Since(r.at) > validFor {
			delete(h.replicas, k)
		}
	}
	for id := range h.nodes {
		if !keep(id) {
			delete(h.nodes, id)
		}
	}
}

// Clocks returns, for each node that answered lately, how far its clock is ahead of this
// node's clock.
func (h *Heard) Clocks() map[engine.NodeID]time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	out, newest := map[engine.NodeID]time.Duration{}, map[engine.NodeID]time.Time{}
	for k, r := range h.replicas {
		if r.status.ClockAhead != nil && r.at.After(newest[k.node]) && time.Since(r.at) <= validFor {
			out[k.node], newest[k.node] = *r.status.ClockAhead, r.at
		}
	}
	return out
}
