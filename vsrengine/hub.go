package vsrengine

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
)

// hub is shared by the replicas of all groups on a node. It has a control and a bulk
// connection to each peer, the listeners for the peers' connections, and one ticker.
// The heartbeats of all groups are therefore due together and share a frame (D19).
type hub struct {
	*enginekit.Hub
	self  engine.NodeID
	log   *slog.Logger
	links sync.Map // engine.NodeID to *link: one for each peer that this node has sent anything to, or received anything from

	begun   time.Time
	clock   clock
	wakes   *wakeQueue
	awoken  chan struct{} // buffered: holds one signal that a replica needs ticks again
	beatAt  uint64        // tick of the next beat, the frame that replaces the heartbeats of idle groups; only the method run uses beatAt, sweepAt and ticked
	sweepAt uint64
	ticked  []*replica // memory for the list of replicas that get ticks

	// Beats and messages need mu, so nothing slow happens under it. It is not an RWMutex: when many
	// groups wake at once, its readers would wait for one writer after the other.
	mu     sync.Mutex
	groups map[engine.UUID]*replica // the replicas that accept messages
	awake  map[*replica]bool        // the replicas that need ticks; those of idle groups need none

	// severalAwake is true if "awake" has more than one replica. It changes under mu, and every
	// message reads it without the lock.
	severalAwake atomic.Bool
}

// frameLimits bound one frame. They are checked before memory is allocated for the
// frame.
var frameLimits = vsrwire.Limits{Control: 8 << 20, Bodies: batchBytesCeiling + 8<<20}

// joinHub adds the replica to its node's hub, which it starts if necessary.
func (e *replica) joinHub(all *enginekit.Hubs[*hub]) error {
	h, err := all.Join(e.conf.Streams, func(base *enginekit.Hub) (*hub, error) {
		h := &hub{Hub: base, self: e.conf.Self, log: e.log, begun: time.Now(), awoken: make(chan struct{}, 1), groups: map[engine.UUID]*replica{}, awake: map[*replica]bool{}}
		h.clock.at, h.wakes = h.begun, newWakeQueue(&h.clock)
		h.Go(h.run)
		return h, errors.Join(h.listen(engine.PlaneVSR), h.listen(engine.PlaneBulk))
	})
	if err != nil {
		return err
	}
	e.hub = h // before the hub's goroutines can find the replica
	id := e.conf.Group.ID
	h.mu.Lock()
	_, taken := h.groups[id]
	if !taken {
		h.groups[id] = e
	}
	h.mu.Unlock()
	if taken {
		h.Leave()
		return fmt.Errorf("group %s is running on this node already", id)
	}
	return nil
}

func (h *hub) leave(e *replica) {
	h.mu.Lock()
	delete(h.groups, e.conf.Group.ID)
	delete(h.awake, e)
	h.severalAwake.Store(len(h.awake) > 1)
	h.mu.Unlock()
	h.wakes.freeSlot(e)
	h.Leave()
}

// setAwake records whether a replica needs ticks.
func (h *hub) setAwake(e *replica, on bool) {
	h.mu.Lock()
	if on {
		h.awake[e] = true
	} else {
		delete(h.awake, e)
	}
	h.severalAwake.Store(len(h.awake) > 1)
	first := on && len(h.awake) == 1 // while another replica is awake, the hub sleeps only briefly
	h.mu.Unlock()
	if first {
		notify.Poke(h.awoken)
	}
}

func (h *hub) listen(plane engine.Plane) error {
	return h.Listen(plane, func(c engine.PeerConn) {
		r := &reader{h: h, conn: c, back: h.link(c.From()), plane: plane}
		r.serve()
	})
}

// replicas returns the replicas that accept messages.
func (h *hub) replicas() []*replica {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.AppendSeq(make([]*replica, 0, len(h.groups)), maps.Values(h.groups))
}

// appendAwake appends the replicas that need ticks.
func (h *hub) appendAwake(to []*replica) []*replica {
	h.mu.Lock()
	defer h.mu.Unlock()
	for e := range h.awake {
		to = append(to, e)
	}
	return to
}

func (h *hub) group(id [16]byte) *replica {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.groups[id]
}

func (h *hub) seed(group [16]byte) (uint64, bool) {
	if e := h.group(group); e != nil {
		return e.seed, true
	}
	return 0, false
}

// link returns the link to a peer, creating it if necessary.
func (h *hub) link(to engine.NodeID) *link {
	l, ok := h.links.Load(to)
	if !ok {
		l, _ = h.links.LoadOrStore(to, newLink(h, to))
	}
	return l.(*link)
}
