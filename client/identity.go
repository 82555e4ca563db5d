package client

import (
	"context"
	"net/http"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/origin"
)

// Any address may lead to another cluster by now: it was reassigned, or its node has lost its data and formed an
// empty cluster. So a client stays with the first cluster that a node at Config.Addresses names. Every request
// names that cluster, and nodes of other clusters refuse it.

// ClusterID returns the id of the client's cluster: the first that a node at [Config.Addresses] has named. It sends no request.
// It returns "" before [Client.Connect] or the first command, and if the node has no cluster yet.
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
	if c.cluster != "" && (c.cluster != pb.NoCluster || !n.configured) {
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
	if e := n.noteCluster(res.Header.Get(pb.ClusterHeader)); e != nil {
		res.Body.Close()
		return nil, e
	}
	if !n.c.noteIncarnation(asked, res.Header.Get(pb.IncarnationHeader)) {
		res.Body.Close()
		return nil, errFailover
	}
	return res, nil
}

// noteCluster takes the id that the node has named in an answer; "" if it has named none. It returns an error for
// another cluster, whose node can have accepted a request that was sent before the client knew its own.
func (n *node) noteCluster(id string) *Error {
	if !n.configured || id == "" {
		return nil
	}
	c := n.c
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case id == c.cluster:
	case c.cluster == "" || c.cluster == pb.NoCluster:
		c.cluster, c.discoveredAt = id, time.Time{}
	default:
		return &Error{Code: pb.CodeOtherCluster, Message: "the node at " + n.addr + " does not belong to cluster " + c.cluster +
			": give the client the addresses of one cluster, and restart it"}
	}
	n.forming.Store(id == pb.NoCluster)
	return nil
}

// awaitCluster asks a node that had no cluster when the stream was opened, until it has one.
func (s *stream) awaitCluster(ctx context.Context) {
	n := s.n
	for k := 0; n.forming.Load(); k++ {
		if !notify.SleepWhile(ctx, n.c.ctx, backoff(n.c.cfg.PauseMin, n.c.cfg.PauseMax, k)) {
			return
		}
		n.speaksGRPC(ctx) // the answer passes noteCluster
		if n.forming.Load() && n.c.ClusterID() != "" {
			s.retired.Store(true) // another node has named the cluster, and so will the next stream
			return
		}
	}
	n.c.discoverNodes(n)
}
