package client

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// The client keeps a list of the cluster's nodes. So one configured address is enough, even if all servers are replaced.

const (
	// refreshEvery is how often the list is renewed.
	refreshEvery = 10 * time.Second
	// refreshTriesMax is how many nodes one renewal may ask, besides a configured one.
	refreshTriesMax = 8
	// A new connection renews it too, unless another has done so within discoverAfter.
	discoverAfter = time.Second
)

// discoverNodes asks a newly connected node for the list.
func (c *Client) discoverNodes(n *node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.nodes == nil || time.Since(c.discoveredAt) < discoverAfter {
		return
	}
	c.discoveredAt = time.Now()
	c.wg.Go(func() {
		ctx, cancel := context.WithTimeout(c.ctx, c.cfg.DialTimeout)
		defer cancel()
		if res, err := n.rpc.ListNodes(ctx, &pb.ListNodesRequest{}); err == nil { // the client works without the list
			c.adopt(res.Nodes)
		}
	})
	if !c.isRefreshing {
		c.isRefreshing = true
		c.wg.Go(c.refreshNodes)
	}
}

// refreshNodes runs until the client is closed. It asks the configured addresses in turn, because the nodes in use may be the
// old site of a failover. If one does not answer, it stays with any other node for as long as that does.
func (c *Client) refreshNodes() {
	for turn, other := 0, c.nextNode.Load(); notify.Sleep(c.ctx, refreshEvery); turn++ {
		if n, e := c.node(c.cfg.Addresses[turn%len(c.cfg.Addresses)]); e != nil || c.refreshAt(n) {
			continue
		}
		c.probeAvoided()
		for left := min(c.nodeCount(), refreshTriesMax); left > 0; left, other = left-1, other+1 {
			if n, e := c.nodeAt(other, true); e != nil || c.refreshAt(n) {
				break
			}
		}
	}
}

// refreshAt returns false if another node should be asked. It never makes the client change its cluster.
func (c *Client) refreshAt(n *node) bool {
	c.activity.note()
	ctx, cancel := context.WithTimeout(c.ctx, 2*c.cfg.DeadAfter)
	defer cancel()
	res, err := n.rpc.ListNodes(ctx, &pb.ListNodesRequest{})
	if err != nil {
		rule := pb.RowOf(fromConnect(err).Code).Retry
		return rule != pb.Elsewhere && rule != pb.InSession && !n.configured // which may be another cluster's by now
	}
	return c.adopt(res.Nodes)
}

// adopt takes a node's list. It forgets the learned nodes that are missing there, unless they are still connected.
// It reports whether the list has a node of the client's cluster.
func (c *Client) adopt(nodes []*pb.NodeInfo) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	var listed []string
	for _, m := range nodes {
		isForeign := m.Cluster != "" && c.cluster != "" && m.Cluster != c.cluster
		if _, err := hostPort(m.ClientAddr, c.cfg.TLS != nil); err == nil && !isForeign {
			listed = append(listed, m.ClientAddr)
		}
	}
	if len(listed) > 1 { // a node that has just started knows only its own address
		c.learned = slices.DeleteFunc(c.learned, func(addr string) bool {
			if n := c.nodes[addr]; slices.Contains(listed, addr) || n != nil && n.streams.Load() > 0 {
				return false
			}
			c.dropLocked(addr, errDropped)
			return true
		})
	}
	for _, addr := range listed {
		if len(c.learned) < learnedMax {
			c.rememberLocked(addr)
		}
	}
	return len(listed) > 0
}

// A watch is reported after unreachedMax attempts in a row that have reached no node, but only one in reportEvery.
const (
	unreachedMax = 20
	reportEvery  = time.Minute
)

// reportOutage is for the calls that keep trying, whose callers cannot tell an outage from a quiet group.
func (c *Client) reportOutage(cause *Error) {
	c.warnIfDue("a watch reaches no node of the cluster, and keeps trying", "err", cause)
}

func (c *Client) warnIfDue(message string, args ...any) {
	c.mu.Lock()
	isDue := time.Since(c.reportedAt) >= reportEvery
	if isDue {
		c.reportedAt = time.Now()
	}
	c.mu.Unlock()
	if isDue {
		cmp.Or(c.outages, slog.Default()).Warn(message, args...)
	}
}
