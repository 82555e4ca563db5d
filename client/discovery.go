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

// refreshNodes runs until the client is closed. It stays with one node for as long as that answers.
func (c *Client) refreshNodes() {
	for index := c.nextNode.Load(); notify.Sleep(c.ctx, refreshEvery); {
		ctx, cancel := context.WithTimeout(c.ctx, c.cfg.DialTimeout)
		for left := c.nodeCount(); left > 0 && ctx.Err() == nil && !c.refreshAt(ctx, index); left-- {
			index++
		}
		cancel()
	}
}

// refreshAt returns false if another node should be asked.
func (c *Client) refreshAt(ctx context.Context, index uint32) bool {
	n, e := c.nodeAt(index)
	if e != nil {
		return false
	}
	res, err := n.rpc.ListNodes(ctx, &pb.ListNodesRequest{})
	if err != nil {
		rule := pb.RowOf(fromConnect(err).Code).Retry
		return rule != pb.Elsewhere && rule != pb.InSession
	}
	c.adopt(res.Nodes)
	return true
}

// adopt takes a node's list. It forgets the learned nodes that are missing there, unless they are still connected.
func (c *Client) adopt(nodes []*pb.NodeInfo) {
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
}

// A watch is reported after unreachedMax attempts in a row that have reached no node, but only one in reportEvery.
const (
	unreachedMax = 20
	reportEvery  = time.Minute
)

// reportOutage is for the calls that keep trying, whose callers cannot tell an outage from a quiet group.
func (c *Client) reportOutage(cause *Error) {
	c.mu.Lock()
	isDue := time.Since(c.reportedAt) >= reportEvery
	if isDue {
		c.reportedAt = time.Now()
	}
	c.mu.Unlock()
	if isDue {
		cmp.Or(c.outages, slog.Default()).Warn("a watch reaches no node of the cluster, and keeps trying", "err", cause)
	}
}
