package framework

import (
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/service"
)

// polled holds the last status received from other nodes and their replicas. It cannot
// outgrow the cluster, because sweep drops nodes that have left the cluster.
type polled struct {
	mu       sync.Mutex
	nodes    map[engine.NodeID]polledNode
	replicas map[polledKey]polledReplica
}

type polledKey struct {
	group engine.UUID
	node  engine.NodeID
}

type polledReplica struct {
	status service.ReplicaStatus
	at     time.Time
}

type polledNode struct {
	info   service.NodeInfo
	at     time.Time
	misses int       // calls in a row without an answer
	silent time.Time // when the first call without an answer was made
}

func newPolled() *polled {
	return &polled{nodes: map[engine.NodeID]polledNode{}, replicas: map[polledKey]polledReplica{}}
}

// A replica's status is valid for polledFor. It becomes invalid earlier if its node has
// missed more than one call and has been silent for silentFor. The followers of a quiet
// group are asked only every quietPolls ticks, so polledFor must be longer than this
// interval.
const (
	polledFor  = 15 * time.Second
	silentFor  = 4 * time.Second
	quietPolls = 10
)

// get implements GroupConfig.PeerState.
func (p *polled) get(group engine.UUID, node engine.NodeID) (service.ReplicaStatus, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r, ok := p.replicas[polledKey{group, node}]
	if !ok || time.Since(r.at) > polledFor || p.nodes[node].isSilent() {
		return service.ReplicaStatus{}, false
	}
	return r.status, true
}

func (n polledNode) isSilent() bool { return n.misses > 1 && time.Since(n.silent) > silentFor }

// missed records that a node did not answer a call made at the given time.
func (p *polled) missed(id engine.NodeID, asked time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := p.nodes[id]
	if n.misses++; n.misses == 1 {
		n.silent = asked
	}
	p.nodes[id] = n
}

func (p *polled) node(id engine.NodeID) service.NodeInfo {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.nodes[id].info
}

// unseen returns the nodes that the given node considers dead according to gossip, or nil if
// the given node has not answered recently.
func (p *polled) unseen(id engine.NodeID) []engine.NodeID {
	p.mu.Lock()
	defer p.mu.Unlock()
	n, ok := p.nodes[id]
	if !ok || time.Since(n.at) > polledFor || n.isSilent() {
		return nil
	}
	return n.info.Unseen
}

// shortages returns what the nodes that have answered lately are short of.
func (p *polled) shortages() (all []service.Shortage) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, n := range p.nodes {
		if time.Since(n.at) > polledFor {
			continue
		}
		for _, r := range n.info.Short {
			all = append(all, service.Shortage{Node: id, Name: n.info.Name, Room: r, StandsAside: n.info.StandsAside})
		}
	}
	return all
}

func (p *polled) put(info service.NodeInfo, reports map[engine.UUID]health.Report) {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nodes[info.ID] = polledNode{info: info, at: now}
	for group, rep := range reports {
		p.replicas[polledKey{group, info.ID}] = polledReplica{rep.Status, now}
	}
}

// sweep drops statuses that are too old, and the nodes for which the given function returns
// false.
func (p *polled) sweep(keep func(engine.NodeID) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for k, r := range p.replicas {
		if time.Since(r.at) > polledFor {
			delete(p.replicas, k)
		}
	}
	for id := range p.nodes {
		if !keep(id) {
			delete(p.nodes, id)
		}
	}
}

// clocks returns, for each node that answered lately, how far its clock is ahead of this
// node's clock.
func (p *polled) clocks() map[engine.NodeID]time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	out, newest := map[engine.NodeID]time.Duration{}, map[engine.NodeID]time.Time{}
	for k, r := range p.replicas {
		if r.status.ClockAhead != nil && r.at.After(newest[k.node]) && time.Since(r.at) <= polledFor {
			out[k.node], newest[k.node] = *r.status.ClockAhead, r.at
		}
	}
	return out
}
