package cli

import (
	"os"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/app/agent"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/trace"
)

// parentFaults holds the faults that the parent process injects into this node.
type parentFaults struct {
	links *streamnet.Faults
	disk  *engine.DiskFaults
	// gossip has the links with other nodes, by their gossip addresses.
	gossip atomic.Pointer[map[string]gossipLink]
	clock  atomic.Int64 // how far this node's clock is ahead, in nanoseconds
	// forgotten is dev.Faults.Forgotten of the last call of inject.
	forgotten bool
}

type gossipLink struct {
	cut   streamnet.Direction
	delay time.Duration
}

// attachParent implements the flags --parent-pipe and --parent-faults. With either flag, this
// process exits when its parent exits. With --parent-faults, it also accepts faults from the
// parent.
func attachParent(f *agentFlags) (*agent.Faults, error) {
	gone := func() { os.Exit(exitRefused) }
	switch {
	case f.parentFaults:
		h := &parentFaults{links: streamnet.NewFaults(), disk: engine.NewDiskFaults()}
		faults := &agent.Faults{Links: h.links, Disk: h.disk, Gossip: h.cutOff, GossipDelay: h.gossipDelay, Now: h.now}
		return faults, dev.AcceptFaults(h.inject, gone)
	case f.parentPipe:
		dev.WatchParent(gone)
	}
	return nil, nil
}

// tracedProgram implements the flag --parent-trace for the named node.
func tracedProgram(f *agentFlags, node string) (agent.Program, error) {
	p := thisProgram()
	if f.parentTrace == "" {
		return p, nil
	}
	if !f.parentPipe {
		return p, usagef("--parent-trace is only for the nodes of 'diarchy dev' and 'diarchy compare'")
	}
	sender, err := trace.Dial(f.parentTrace)
	if err != nil {
		return p, err
	}
	p.Engines = trace.Drivers(p.Engines, node, sender.Add)
	return p, nil
}

func (h *parentFaults) inject(f dev.Faults) {
	if h.forgotten && !f.Forgotten {
		h.links.Clear() // the loop sets again what remains
	}
	gossip := map[string]gossipLink{}
	for _, l := range f.Links {
		var cut streamnet.Direction
		if l.CutTo {
			cut |= streamnet.ToNode
		}
		if l.CutFrom {
			cut |= streamnet.FromNode
		}
		node := engine.NodeID(l.Node)
		h.links.Set(node, streamnet.LinkFault{Cut: cut, Delay: l.Delay, Jitter: l.Jitter, Loss: l.Loss, Rate: l.Rate})
		h.links.LimitPackets(node, l.PacketBytesMax)
		if f.Forgotten && !h.forgotten {
			h.links.Forget(node)
		}
		if l.CutGossip {
			cut = streamnet.BothWays
		}
		gossip[l.Gossip] = gossipLink{cut, l.GossipDelay}
	}
	h.forgotten = f.Forgotten
	h.gossip.Store(&gossip)
	h.clock.Store(int64(f.Clock))
	h.disk.Set(engine.DiskFault{Slow: f.Disk.Slow, Full: f.Disk.Full, IOPS: f.Disk.IOPS})
}

// cutOff is the function for agent.Faults.Gossip. It returns the direction in which the gossip
// connection to the address addr is cut.
func (h *parentFaults) cutOff(addr string) streamnet.Direction { return (*h.gossip.Load())[addr].cut }

func (h *parentFaults) gossipDelay(addr string) time.Duration { return (*h.gossip.Load())[addr].delay }

// now is the function for agent.Faults.Now. It returns the time of this node's clock,
// which an injected fault may have shifted.
func (h *parentFaults) now() time.Time { return time.Now().Add(time.Duration(h.clock.Load())) }
