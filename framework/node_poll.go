package framework

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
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

func (p *polled) put(info service.NodeInfo, reports map[engine.UUID]replicaReport) {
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

// gone implements engine.Config.Gone: it reports whether gossip counts the node as failed
// or as having left. Engines call it often, so followMembers keeps the answers ready.
func (n *Node) gone(id engine.NodeID) bool { return (*n.absent.Load())[id] }

// followMembers keeps the result of gone up to date. It has a goroutine of its own,
// because the other loops may wait for calls to other nodes, and engines must hear of a
// failure at once.
func (n *Node) followMembers(ctx context.Context) {
	for {
		changed := n.membersChanged()
		absent := map[engine.NodeID]bool{}
		for _, m := range n.members() {
			if m.Status == "failed" || m.Status == "left" {
				absent[m.ID] = true
			}
		}
		n.absent.Store(&absent)
		if changed == nil {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// pollPeers gets the status of followers for the groups that this node leads, with one
// call to each node for all groups.
func (n *Node) pollPeers(ctx context.Context) {
	tick := time.NewTicker(n.cfg.Tick)
	defer tick.Stop()
	for round := 0; ; round++ {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		ask := map[engine.NodeID][]engine.UUID{}
		all, led := round%quietPolls == 0, map[engine.UUID]engine.Status{}
		for id, r := range n.table.Load().byID {
			g := r.live.Load()
			if g == nil || g.Quiet() && !all {
				continue
			}
			s := g.EngineStatus()
			if s.Role != engine.RoleLeader {
				continue
			}
			led[id] = s
			for _, m := range s.Membership.Members {
				if m.ID != n.cfg.ID {
					ask[m.ID] = append(ask[m.ID], id)
				}
			}
		}
		if all {
			n.leads.Store(int32(len(led)))
		}
		var wg sync.WaitGroup
		for node, groups := range ask {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, n.answerWithin(node))
				defer cancel()
				asked := time.Now()
				if _, err := n.askStatus(ctx, node, groups); err != nil {
					n.polled.missed(node, asked)
				}
			})
		}
		wg.Wait()
		if all {
			n.judgeFollowers(led)
		}
		v := n.views.get()
		n.polled.sweep(func(id engine.NodeID) bool { return v.nodes[id] != nil })
		n.router.forgetUnless(func(group engine.UUID) bool { return v.byID[group] != nil })
	}
}

// askStatus gets the status of a node's replicas of some groups, and stores it in
// n.polled.
func (n *Node) askStatus(ctx context.Context, node engine.NodeID, groups []engine.UUID) (map[engine.UUID]replicaReport, error) {
	p, err := n.peers.Get(node)
	if err != nil {
		return nil, err
	}
	q := &peerpb.StatusRequest{}
	for _, g := range groups {
		q.Groups = append(q.Groups, g[:])
	}
	asked := n.cfg.Now()
	reply, err := p.Status(ctx, q)
	answered := n.cfg.Now()
	if err != nil {
		return nil, peer.CallError(node, err, false, false)
	}
	var info service.NodeInfo
	if err := json.Unmarshal(reply.Node, &info); err != nil || info.ID != node {
		return nil, engine.ErrInternal.Because("node %s answered with a status that is not its own", node)
	}
	out := map[engine.UUID]replicaReport{}
	for _, r := range reply.Replicas {
		id, err := wireUUID(r.Group)
		if err != nil {
			return nil, err
		}
		var rep replicaReport
		if err := json.Unmarshal(r.Json, &rep); err != nil {
			return nil, engine.ErrInternal.Because("node %s answered with a status that cannot be read: %s", node, err)
		}
		rep.Status.Node, rep.Status.Reachable = node, true
		rep.Status.ClockAhead = clockAhead(rep.Status.Clock, asked, answered)
		out[id] = rep
	}
	info.Self = false
	n.polled.put(info, out)
	return out, nil
}

// clockAhead is how far another node's clock is ahead of this node's clock. It is nil if
// the call took too long for an estimate.
func clockAhead(theirs, asked, answered time.Time) *time.Duration {
	took := answered.Sub(asked)
	if theirs.IsZero() || took < 0 || took > replica.ClockBound/2 {
		return nil
	}
	ahead := theirs.Sub(asked.Add(took / 2))
	return &ahead
}

// askNextAfter is how long a node may take to answer before the next node is asked too.
const askNextAfter = 250 * time.Millisecond

// answerWithin is the timeout for a short call to a node. A node that gossip counts as
// gone gets just enough time to show that it is back.
func (n *Node) answerWithin(id engine.NodeID) time.Duration {
	if n.gone(id) {
		return min(askNextAfter, n.cfg.CallTimeout)
	}
	return n.cfg.CallTimeout
}

// askAll asks nodes for their replicas of one group, in parallel, and includes this
// node's replica if the node is listed. Nodes that do not answer in time are missing from
// the result.
func (n *Node) askAll(ctx context.Context, group engine.UUID, nodes []engine.NodeID) map[engine.NodeID]replicaReport {
	return n.askUntil(ctx, group, nodes, func(map[engine.NodeID]replicaReport) bool { return false })
}

// askUntil works like askAll, but returns as soon as the given function returns true for
// the answers received so far.
func (n *Node) askUntil(ctx context.Context, group engine.UUID, nodes []engine.NodeID, enough func(map[engine.NodeID]replicaReport) bool) map[engine.NodeID]replicaReport {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out := map[engine.NodeID]replicaReport{}
	answers := make(chan func(), len(nodes))
	asked := 0
	for _, id := range nodes {
		if id == n.cfg.ID {
			if r := n.replica(group); r != nil {
				out[id] = r.report()
			}
			continue
		}
		asked++
		go func() {
			ctx, cancel := context.WithTimeout(ctx, n.answerWithin(id))
			defer cancel()
			reports, err := n.askStatus(ctx, id, []engine.UUID{group})
			answers <- func() {
				if rep, ok := reports[group]; err == nil && ok {
					out[id] = rep
				}
			}
		}()
	}
	for ; asked > 0 && !enough(out); asked-- {
		(<-answers)()
	}
	return out
}
