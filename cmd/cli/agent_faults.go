package cli

import (
	"os"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/streamnet"
	"github.com/diarchy/diarchy/internal/app/agent"
	"github.com/diarchy/diarchy/internal/lab/dev"
)

// parentFaults holds the faults that the parent process injects into this node.
type parentFaults struct {
	links *streamnet.Faults
	disk  *engine.DiskFaults
	// gossip has the gossip addresses of other nodes, with the direction in which the
	// connection to each is cut.
	gossip atomic.Pointer[map[string]streamnet.Direction]
	clock  atomic.Int64 // how far this node's clock is ahead, in nanoseconds
}

// attachParent implements the flags --parent-pipe and --parent-faults. With either flag, this
// process exits when its parent exits. With --parent-faults, it also accepts faults from the
// parent.
func attachParent(f *agentFlags) (*agent.Faults, error) {
	gone := func() { os.Exit(exitRefused) }
	switch {
	case f.parentFaults:
		h := &parentFaults{links: streamnet.NewFaults(), disk: engine.NewDiskFaults()}
		return &agent.Faults{Links: h.links, Disk: h.disk, Gossip: h.cutOff, Now: h.now}, dev.AcceptFaults(h.inject, gone)
	case f.parentPipe:
		dev.WatchParent(gone)
	}
	return nil, nil
}

func (h *parentFaults) inject(f dev.Faults) {
	gossip := map[string]streamnet.Direction{}
	for _, l := range f.Links {
		var cut streamnet.Direction
		if l.CutTo {
			cut |= streamnet.ToNode
		}
		if l.CutFrom {
			cut |= streamnet.FromNode
		}
		gossip[l.Gossip] = cut
		if l.CutGossip {
			gossip[l.Gossip] = streamnet.BothWays
		}
		h.links.Set(engine.NodeID(l.Node), streamnet.LinkFault{Cut: cut, Delay: l.Delay, Jitter: l.Jitter, Loss: l.Loss, Rate: l.Rate})
	}
	h.gossip.Store(&gossip)
	h.clock.Store(int64(f.Clock))
	h.disk.Set(engine.DiskFault{Slow: f.Disk.Slow, Full: f.Disk.Full})
}

// cutOff is the function for agent.Faults.Gossip. It returns the direction in which the gossip
// connection to the address addr is cut.
func (h *parentFaults) cutOff(addr string) streamnet.Direction { return (*h.gossip.Load())[addr] }

// now is the function for agent.Faults.Now. It returns the time of this node's clock,
// which an injected fault may have shifted.
func (h *parentFaults) now() time.Time { return time.Now().Add(time.Duration(h.clock.Load())) }
