package client

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// A client with Config.Zone makes the first attempt of a read at a replica in that zone. The node there
// answers from its own replica if it can, and forwards the read otherwise. So the choice of the node
// decides only how long the read takes. All later attempts take the usual path (retry.go).

const (
	// avoidZoneFor is how long a group's reads take the usual path after its replica in the zone has failed.
	avoidZoneFor = 5 * time.Second
	// relistEvery is the age at which the list of replicas is replaced.
	relistEvery = 30 * time.Second
	// relistAfter replaces relistEvery for a group that the list does not have: it may be new.
	relistAfter = time.Second
)

// zone keeps the list of the replicas in the client's zone.
type zone struct {
	list   atomic.Pointer[zoneList] // nil until the first request for it has ended
	spread uint32                   // random, so that many clients spread over the replicas of a zone

	mu      sync.Mutex
	listing chan struct{} // closed when the running request for the list ends; nil without one
}

// zoneList is never modified.
type zoneList struct {
	at time.Time // when it was last asked for, perhaps in vain
	// replicas has an entry for each known group: the addresses of its nodes in the zone, perhaps none.
	replicas map[string][]string
}

func replicasIn(zone string, nodes []*pb.NodeInfo, hasTLS bool) map[string][]string {
	replicas := map[string][]string{}
	for _, n := range nodes {
		addr, err := hostPort(n.ClientAddr, hasTLS)
		near := err == nil && n.Zone == zone && n.Status != "failed" && n.Status != "left"
		for _, group := range n.Groups {
			addrs := replicas[group]
			if near {
				addrs = append(addrs, addr)
			}
			replicas[group] = addrs
		}
	}
	return replicas
}

// replicasNear returns the addresses of a group's replicas in the client's zone. It renews an old list
// in the background. Only the first reads of a client wait for the list, and for DeadAfter at most.
func (c *Client) replicasNear(ctx context.Context, group string) []string {
	l := c.zone.list.Load()
	if l == nil {
		select {
		case <-c.listZone(nil):
		case <-ctx.Done():
		}
		if l = c.zone.list.Load(); l == nil {
			return nil
		}
	}
	addrs, known := l.replicas[group]
	if age := time.Since(l.at); age >= relistEvery || !known && age >= relistAfter {
		c.listZone(l)
	}
	return addrs
}

// listZone asks for a list to replace the given one, unless that has been done. It returns a channel that
// is closed when the request has ended.
func (c *Client) listZone(old *zoneList) <-chan struct{} {
	z := &c.zone
	z.mu.Lock()
	defer z.mu.Unlock()
	if z.listing != nil {
		return z.listing
	}
	done := make(chan struct{})
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.nodes == nil || z.list.Load() != old {
		close(done)
		return done
	}
	z.listing = done
	c.wg.Go(func() {
		defer close(done)
		l := c.askForZone(old)
		z.mu.Lock()
		defer z.mu.Unlock()
		z.list.Store(l)
		z.listing = nil
	})
	return done
}

// askForZone returns a new list. If no node answers, it has the replicas of the old one.
func (c *Client) askForZone(old *zoneList) *zoneList {
	limit, l := c.cfg.DeadAfter, new(zoneList)
	if old != nil { // no read waits
		limit, l.replicas = c.cfg.DialTimeout, old.replicas
	}
	ctx, cancel := context.WithTimeout(c.ctx, limit)
	defer cancel()
	if res, err := read(ctx, c, &pb.ListNodesRequest{}, pb.DiarchyClient.ListNodes); err == nil {
		l.replicas = replicasIn(c.cfg.Zone, res.Nodes, c.cfg.TLS != nil)
	}
	l.at = time.Now()
	return l
}

// nearReads is how a group's reads of one consistency have fared in the client's zone.
type nearReads struct {
	answered   atomic.Uint64
	failures   atomic.Uint32 // each makes the client choose the zone's next replica
	avoidUntil atomic.Int64  // Unix ns
}

func (r *nearReads) avoid() {
	now := time.Now()
	if until := r.avoidUntil.Load(); now.UnixNano() >= until && r.avoidUntil.CompareAndSwap(until, now.Add(avoidZoneFor).UnixNano()) {
		r.failures.Add(1)
	}
}

// nearNode returns the node in the client's zone that gets a read, or nil. That is the leader if it is known
// to be there, because the leader never has to forward.
func (g *Group) nearNode(ctx context.Context, past *nearReads) *node {
	if time.Now().UnixNano() < past.avoidUntil.Load() {
		return nil
	}
	addrs := g.c.replicasNear(ctx, g.name)
	first := slices.Index(addrs, g.leaderAddr())
	if first < 0 {
		first = int(uint16(g.c.zone.spread + past.failures.Load()))
	}
	for i := range addrs {
		n, err := g.c.node(addrs[(first+i)%len(addrs)])
		if err != nil {
			return nil
		}
		if n.silence() == 0 {
			return n
		}
		n.probe()
	}
	return nil
}

// read runs one query, with retries.
func (g *Group) read(ctx context.Context, t *try, r request) (answer, *Error) {
	if g.c.cfg.Zone == "" || r.level == FromLeader || t.follows {
		return g.callStream(ctx, t, r)
	}
	past := &g.near[r.level]
	n := g.nearNode(ctx, past)
	if n == nil || ctx.Err() != nil {
		return g.callStream(ctx, t, r)
	}
	answered := past.answered.Load()
	ans, e := g.readAt(ctx, n, r)
	if e == nil {
		past.answered.Add(1)
		return ans, nil
	}
	if pb.RowOf(e.Code).Retry == pb.Return && e.Code != pb.CodeDeadline && !e.permanent {
		return answer{}, t.finalError(e)
	}
	// The caller's deadline counts against the node too. Otherwise reads with short deadlines would never
	// leave a node that holds them. But one slow read among quick ones does not count.
	if past.answered.Load() == answered && !errors.Is(ctx.Err(), context.Canceled) {
		past.avoid()
	}
	if t.last = e; ctx.Err() != nil {
		return answer{}, t.giveUp(ctx)
	}
	if g.c.cfg.OnRetry != nil {
		g.c.cfg.OnRetry(e)
	}
	return g.callStream(ctx, t, r)
}

// readAt makes one attempt, of DeadAfter at most. The node may forward the read.
func (g *Group) readAt(ctx context.Context, n *node, r request) (answer, *Error) {
	ctx, cancel := context.WithTimeout(ctx, g.c.cfg.DeadAfter)
	defer cancel()
	r.group, r.retrySafe = g.name, true
	r.deadline, _ = ctx.Deadline()
	s, e := n.stream(ctx, false)
	if e != nil {
		return answer{}, e
	}
	return s.do(ctx, r)
}
