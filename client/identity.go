package client

import (
	"context"
	"net/http"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/origin"
)

// An address that the client has learned may belong to another cluster by now. So every request to
// such an address names the client's cluster, and nodes of other clusters refuse it. Only the nodes
// at Config.Addresses say which cluster that is. They may name a new one, as after a restore.

// ClusterID returns the id of the cluster at [Config.Addresses], as a node there has last named it. It sends no request.
// It returns "" before [Client.Connect] or the first command, and if the node has no cluster yet or runs an early release.
func (c *Client) ClusterID() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cluster == pb.NoCluster {
		return ""
	}
	return c.cluster
}

// introduce sets the headers that say who sends a request to this node, and for which cluster. It returns the
// incarnation that it has named.
func (n *node) introduce(h http.Header) (incarnation string) {
	c := n.c
	if c.cfg.Token != "" {
		h.Set("Authorization", "Bearer "+c.cfg.Token)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !n.configured && c.cluster != "" {
		h.Set(pb.ClusterHeader, c.cluster)
	}
	if incarnation = c.incarnation(); incarnation != "" {
		h.Set(pb.IncarnationHeader, incarnation)
	}
	return incarnation
}

// Do implements connect.HTTPClient, for all calls outside the data path.
func (n *node) Do(r *http.Request) (*http.Response, error) {
	asked := n.introduce(r.Header)
	if parent := n.c.cfg.traceparent(r.Context()); parent != "" {
		r.Header.Set(origin.Header, parent)
	}
	res, err := (&http.Client{Transport: n.transport}).Do(r)
	if err != nil {
		return nil, err
	}
	if n.hasLostRoute(res) {
		res.Body.Close()
		return nil, noRoute(n.addr)
	}
	n.noteCluster(res.Header.Get(pb.ClusterHeader))
	if !n.c.noteIncarnation(asked, res.Header.Get(pb.IncarnationHeader)) {
		res.Body.Close()
		return nil, errFailover
	}
	return res, nil
}

// noteCluster takes the id that the node has named in an answer; "" if it has named none.
func (n *node) noteCluster(id string) {
	if !n.configured || id == "" {
		return
	}
	n.forming.Store(id == pb.NoCluster)
	c := n.c
	c.mu.Lock()
	was := c.cluster
	known := was != "" && was != pb.NoCluster
	if id == was || id == pb.NoCluster && known || c.nodes[n.addr] != n { // a dropped node has no say
		c.mu.Unlock()
		return
	}
	c.cluster, c.discoveredAt = id, time.Time{}
	if known {
		c.learned = nil
		c.latest.Store(nil)
		c.keys.confirmed.Store(false)
		for addr := range c.nodes { // their open streams lead into the former cluster
			if addr != n.addr {
				c.dropLocked(addr, errFormerCluster)
			}
		}
	}
	c.mu.Unlock()
	if known {
		c.cfg.Logger.Warn("a configured address leads to another cluster now; the client goes on with that one", "addr", n.addr, "cluster", id, "former", was)
	}
}

// awaitCluster asks a node that had no cluster when the stream was opened, until it has one.
func (n *node) awaitCluster(ctx context.Context) {
	for k := 0; n.forming.Load(); k++ {
		if !notify.SleepWhile(ctx, n.c.ctx, backoff(n.c.cfg.PauseMin, n.c.cfg.PauseMax, k)) {
			return
		}
		n.speaksGRPC(ctx) // the answer passes noteCluster
	}
	n.c.discoverNodes(n)
}
