package dev

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// faultState holds the current faults of a cluster. A fault applies to a node, not to its
// process: a restarted node gets the fault again.
type faultState struct {
	mu sync.Mutex
	// The map "cut" has the links that lose all data. A link is one direction between two nodes.
	cut map[link]bool
	// isolated has the nodes that Cut has disconnected. All their links lose all data too.
	isolated map[*Node]bool
	// delay, jitter and loss apply to all connections between nodes.
	delay, jitter time.Duration
	loss          float64
	// narrow sends only so many bytes a second on each connection, and noGossip is cut off from gossip. Both may be nil.
	narrow, noGossip *Node
	rate             int
	disks            map[*Node]DiskFault
	clocks           map[*Node]time.Duration
	// roundTrip is the distance between two nodes. It may be nil.
	roundTrip func(a, b *Node) time.Duration
	// The packets of the node "tunnelled" vanish if they have more than packetBytesMax. It may be nil.
	tunnelled      *Node
	packetBytesMax int
	forgotten      bool
}

type link struct{ from, to *Node }

var errNoFaults = errors.New("this cluster was started without ClusterConfig.Faults")

// Cut disconnects each of the nodes from all other nodes in both directions, including gossip. The
// connections stay open, but everything sent over them is lost. Clients still reach the
// nodes.
func (cl *Cluster) Cut(nodes ...*Node) error {
	return cl.changeFaults(func(h *faultState) {
		for _, a := range nodes {
			h.isolated[a] = true
		}
	})
}

// CutOneWay drops everything that one node sends to another, but not the reverse direction.
func (cl *Cluster) CutOneWay(from, to *Node) error {
	return cl.changeFaults(func(h *faultState) { h.cut[link{from, to}] = true })
}

// Deafen drops everything that other nodes send to a node. The other nodes still receive
// this node's messages.
func (cl *Cluster) Deafen(a *Node) error {
	return cl.changeFaults(func(h *faultState) {
		for _, n := range cl.Nodes {
			if n != a {
				h.cut[link{n, a}] = true
			}
		}
	})
}

// Heal removes all cuts to and from a node. Another node that Cut has disconnected stays so.
func (cl *Cluster) Heal(a *Node) error {
	return cl.changeFaults(func(h *faultState) {
		delete(h.isolated, a)
		for w := range h.cut {
			if w.from == a || w.to == a {
				delete(h.cut, w)
			}
		}
	})
}

// isCut reports whether Cut has disconnected a node.
func (cl *Cluster) isCut(a *Node) bool {
	h := &cl.faultState
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.isolated[a]
}

func (h *faultState) loses(from, to *Node) bool {
	return h.isolated[from] || h.isolated[to] || h.cut[link{from, to}]
}

// SlowNetwork delays all data between nodes, in each direction, by the given delay plus a random
// time up to the given jitter. The last argument is the share of the data, from 0 to 1, that is
// lost and must be sent again. Gossip is not affected. Zeros remove the fault.
func (cl *Cluster) SlowNetwork(delay, jitter time.Duration, loss float64) error {
	return cl.changeFaults(func(h *faultState) { h.delay, h.jitter, h.loss = delay, jitter, loss })
}

// NarrowLinks lets one node send only so many bytes a second on each connection. Gossip is not affected. Nil removes the fault.
func (cl *Cluster) NarrowLinks(a *Node, rate int) error {
	return cl.changeFaults(func(h *faultState) { h.narrow, h.rate = a, rate })
}

// SetDistances gives each pair of nodes a round trip, also for gossip. SlowNetwork comes on top of it.
func (cl *Cluster) SetDistances(roundTrip func(a, b *Node) time.Duration) error {
	return cl.changeFaults(func(h *faultState) { h.roundTrip = roundTrip })
}

// LimitPackets makes one node's packets to the others vanish if they have more bytes. Gossip is not affected. Nil removes the fault.
func (cl *Cluster) LimitPackets(a *Node, bytes int) error {
	return cl.changeFaults(func(h *faultState) { h.tunnelled, h.packetBytesMax = a, bytes })
}

// ForgetConnections drops all data on the connections between nodes that are open now. Later ones work, and so does
// gossip. False removes the fault.
func (cl *Cluster) ForgetConnections(forget bool) error {
	return cl.changeFaults(func(h *faultState) { h.forgotten = forget })
}

// BlockGossip cuts only the gossip of one node. Nil removes the fault.
func (cl *Cluster) BlockGossip(a *Node) error {
	return cl.changeFaults(func(h *faultState) { h.noGossip = a })
}

// SlowDisk makes each disk sync of the node's engines take longer by d. It replaces the
// disk's other faults.
func (cl *Cluster) SlowDisk(a *Node, d time.Duration) error {
	return cl.SetDisk(a, DiskFault{Slow: d})
}

// SetDisk replaces the faults of a node's disk.
func (cl *Cluster) SetDisk(a *Node, f DiskFault) error {
	return cl.changeFaults(func(h *faultState) { h.disks[a] = f })
}

// FullDisk makes the node's engines fail to write anything new, as on a full disk. A slow
// disk stays slow.
func (cl *Cluster) FullDisk(a *Node) error {
	return cl.changeFaults(func(h *faultState) { h.disks[a] = DiskFault{Slow: h.disks[a].Slow, IOPS: h.disks[a].IOPS, Full: true} })
}

// HealDisk removes the faults of a node's disk. If a fault has stopped an engine, the
// engine stays stopped until the node restarts.
func (cl *Cluster) HealDisk(a *Node) error {
	return cl.changeFaults(func(h *faultState) { delete(h.disks, a) })
}

// ShiftClock makes the node's clock differ from the true time by d.
func (cl *Cluster) ShiftClock(a *Node, d time.Duration) error {
	return cl.changeFaults(func(h *faultState) { h.clocks[a] = d })
}

// changeFaults changes the faults and sends them to all running nodes.
func (cl *Cluster) changeFaults(change func(*faultState)) error {
	if !cl.c.Faults {
		return errNoFaults
	}
	h := &cl.faultState
	h.mu.Lock()
	defer h.mu.Unlock()
	change(h)
	sent := make(chan error, len(cl.Nodes))
	for _, n := range cl.Nodes {
		go func() { sent <- cl.sendFaults(n) }()
	}
	var errs []error
	for range cl.Nodes {
		errs = append(errs, <-sent)
	}
	return errors.Join(errs...)
}

// sendFaults sends a node its current faults. The caller holds faultState.mu.
func (cl *Cluster) sendFaults(n *Node) error {
	if n.Ended() {
		return nil // the process gets its faults when it restarts
	}
	err := n.Process().Inject(cl.faultsOf(n))
	if err != nil && n.Ended() {
		return nil
	}
	return err
}

func (cl *Cluster) faultsOf(n *Node) Faults {
	h := &cl.faultState
	f := Faults{Disk: h.disks[n], Clock: h.clocks[n], Forgotten: h.forgotten}
	for _, o := range cl.Nodes {
		id, known := o.id.Load().(string)
		if o == n || !known {
			continue // a node without an id has never been ready, so it has no connections yet
		}
		l := LinkFault{
			Node: id, Gossip: Loopback(o.Gossip), CutTo: h.loses(n, o), CutFrom: h.loses(o, n),
			Delay: h.delay, Jitter: h.jitter, Loss: h.loss, CutGossip: h.noGossip == n || h.noGossip == o,
		}
		if h.narrow == o {
			l.Rate = h.rate
		}
		if h.tunnelled == n {
			l.PacketBytesMax = h.packetBytesMax
		}
		if h.roundTrip != nil {
			l.GossipDelay = h.roundTrip(n, o) / 2
			l.Delay += l.GossipDelay
		}
		f.Links = append(f.Links, l)
	}
	return f
}

// identify asks the node for its id and stores the id. The node generates it at its first
// start.
func (n *Node) identify(ctx context.Context) error {
	if n.id.Load() != nil {
		return nil
	}
	s, err := n.RPC().Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return fmt.Errorf("ask node %s for its id: %w", n.Name, err)
	}
	n.id.Store(s.GetNode().GetId())
	return nil
}
