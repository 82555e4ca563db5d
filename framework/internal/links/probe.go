package links

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

const (
	// nodesMax is how many other nodes a node measures at a time.
	nodesMax = 8
	// A probe begins with probeBytesMin, and grows fourfold while it is quick. So it burdens a narrow link little.
	probeBytesMin = 15 << 10
	probeBytesMax = 64 * probeBytesMin
	probeTimeout  = 2 * time.Second
	// A probe that is not quick is repeated while its timeout lasts: TCP may have lost a packet, or may still be widening its window.
	probeTries = 3
	// Empty calls measure the round trip. The first may have to connect, or wait behind a probe that has timed out.
	pingsMin, pingsMax = 2, 5
	pingFor            = time.Second
	pingTimeout        = 10 * time.Second
	// measureTimeout is how long a node waits for the measurements of another.
	measureTimeout = 15 * time.Second
)

// A sender sends a number of bytes to one node, and waits until they have arrived.
type sender func(ctx context.Context, bytes int) error

// measureLink returns an error unless the other node answers empty calls.
func measureLink(ctx context.Context, send sender) (l health.Link, err error) {
	l.RoundTrip = pingTimeout
	for i, began := 0, time.Now(); i < pingsMin || i < pingsMax && time.Since(began) < pingFor; i++ {
		took, err := timeOf(ctx, send, 0, pingTimeout)
		if err != nil {
			return l, err
		}
		l.RoundTrip = min(l.RoundTrip, took)
	}
	for bytes := probeBytesMin; bytes <= probeBytesMax; bytes *= 4 {
		l.Bytes = bytes
		if l.Took, err = leastTimeOf(ctx, send, bytes); err != nil {
			return l, err
		}
		if l.IsSlow() || l.Took >= health.SlowProbe && bytes > probeBytesMin { // the first may show only the round trip
			break
		}
	}
	return l, nil
}

// leastTimeOf repeats a probe until it is quick.
func leastTimeOf(ctx context.Context, send sender, bytes int) (time.Duration, error) {
	least, began := probeTimeout, time.Now()
	for i := 0; i < probeTries && least >= health.SlowProbe && time.Since(began) < probeTimeout; i++ {
		took, err := timeOf(ctx, send, bytes, probeTimeout)
		if err != nil && took < probeTimeout {
			return 0, err
		}
		least = min(least, took)
	}
	return least, nil
}

func timeOf(ctx context.Context, send sender, bytes int, timeout time.Duration) (time.Duration, error) {
	began := time.Now()
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := send(limited, bytes)
	return time.Since(began), err
}

// senderTo uses the connection for short calls, which is open already: a handshake may not get through a link that
// is congested. The bytes are random, because a tunnel may compress.
func senderTo(p *peer.Peer) sender {
	return func(ctx context.Context, bytes int) error {
		padding := make([]byte, bytes)
		_, _ = rand.Read(padding) // it never fails
		_, err := p.Probe(ctx, &peerpb.Padding{Data: padding})
		return err
	}
}

// measure probes the links from this node to others, at the same time.
func (m *Monitor) measure(ctx context.Context, nodes []engine.NodeID) map[engine.NodeID]health.Link {
	return gather(nodes, func(id engine.NodeID) (health.Link, error) {
		p, err := m.cfg.Others.Peers.Get(id)
		if err != nil {
			return health.Link{}, err
		}
		return measureLink(ctx, senderTo(p))
	})
}

// gather calls a function for all nodes at the same time. The result lacks those for which it has failed.
func gather[T any](nodes []engine.NodeID, call func(engine.NodeID) (T, error)) map[engine.NodeID]T {
	var mu sync.Mutex
	var calls sync.WaitGroup
	results := map[engine.NodeID]T{}
	for _, id := range nodes {
		calls.Go(func() {
			if r, err := call(id); err == nil {
				mu.Lock()
				defer mu.Unlock()
				results[id] = r
			}
		})
	}
	calls.Wait()
	return results
}

// askOthers has nodes probe the links between them. A single one probes its link to this node. The second result
// is the longest of their holds.
func (m *Monitor) askOthers(ctx context.Context, nodes []engine.NodeID) (_ health.Links, holdUntil time.Time) {
	q := &peerpb.MeasureRequest{}
	for _, id := range nodes {
		q.Nodes = append(q.Nodes, string(id))
	}
	if len(nodes) == 1 {
		q.Nodes = append(q.Nodes, string(m.cfg.ID))
	}
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	links, asked := health.Links{}, time.Now()
	for from, reply := range gather(nodes, func(id engine.NodeID) (*peerpb.MeasureReply, error) {
		return peercalls.Call(ctx, m.cfg.Others, id, (*peer.Peer).Measure, q)
	}) {
		links[from] = map[engine.NodeID]health.Link{}
		for _, l := range reply.Links {
			links[from][engine.NodeID(l.To)] = health.Link{
				RoundTrip: time.Duration(l.RoundTripNs), Bytes: int(l.Bytes), Took: time.Duration(l.TookNs),
			}
		}
		if until := asked.Add(min(time.Duration(reply.HoldNs), health.HoldAfterGivingWay)); reply.HoldNs > 0 && until.After(holdUntil) {
			holdUntil = until
		}
	}
	return links, holdUntil
}

// Answer probes this node's links for another node. It serves one request at a time, so that the probes of
// one do not narrow the links for another.
func (m *Monitor) Answer(ctx context.Context, q *peerpb.MeasureRequest) (*peerpb.MeasureReply, error) {
	if len(q.Nodes) > nodesMax {
		return nil, engine.ErrTooLarge.Because("a node measures at most %d links at a time, not %d", nodesMax, len(q.Nodes))
	}
	ctx, cancel := context.WithTimeout(ctx, measureTimeout*2/3) // so that a node that does not answer costs only its own link
	defer cancel()
	select {
	case m.answering <- struct{}{}:
		defer func() { <-m.answering }()
	case <-ctx.Done():
		return nil, engine.ErrDeadline.Because("this node is measuring its links for another")
	}
	var nodes []engine.NodeID
	for _, id := range q.Nodes {
		nodes = m.withNode(nodes, engine.NodeID(id))
	}
	reply := &peerpb.MeasureReply{HoldNs: int64(m.hold())}
	for to, l := range m.measure(ctx, nodes) {
		reply.Links = append(reply.Links, &peerpb.MeasuredLink{
			To: string(to), RoundTripNs: int64(l.RoundTrip), Bytes: uint32(l.Bytes), TookNs: int64(l.Took),
		})
	}
	return reply, nil
}

// withNode adds a node to those that are to be measured, if it is another running node of the cluster, and there is room.
func (m *Monitor) withNode(nodes []engine.NodeID, id engine.NodeID) []engine.NodeID {
	known := m.cfg.Views.Get().Nodes[id] != nil
	if !known || id == m.cfg.ID || m.cfg.Others.Gossip.Gone(id) || len(nodes) == nodesMax || slices.Contains(nodes, id) {
		return nodes
	}
	return append(nodes, id)
}
