package idle

import (
	"bufio"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// nodeHubs has the hubs of this process. It is global, because New gets only the
// configuration of one group.
var nodeHubs enginekit.Hubs[*hub]

// hub is shared by the raft replicas of all groups on a node. It has one connection to
// each peer for heartbeats, and answers the peers' heartbeats. Everything else uses each
// group's own connections.
type hub struct {
	*enginekit.Hub
	log    *slog.Logger
	joined chan struct{} // buffers one signal
	links  sync.Map      // engine.NodeID to *link: one for each peer to which this node has sent a heartbeat

	mu     sync.RWMutex
	groups map[engine.UUID]*Group // the replicas that answer heartbeats
}

// joinHub registers a replica, so that the hub answers the heartbeats that are sent to this
// replica.
func joinHub(g *Group, streams engine.Streams, log *slog.Logger) *hub {
	h, _ := nodeHubs.Join(streams, func(base *enginekit.Hub) (*hub, error) { // the function never returns an error
		h := &hub{Hub: base, log: log, joined: make(chan struct{}, 1), groups: map[engine.UUID]*Group{}}
		if err := h.Listen(engine.PlaneRaft, h.serve); err != nil { // the peers then use each group's own connections
			h.log.Debug("heartbeats of several groups cannot share a connection to this node", "err", err)
		}
		h.Go(h.pace)
		return h, nil
	})
	h.mu.Lock()
	h.groups[g.group.ID] = g
	h.mu.Unlock()
	notify.Poke(h.joined)
	return h
}

func (h *hub) leave(g *Group) {
	h.mu.Lock()
	if h.groups[g.group.ID] == g {
		delete(h.groups, g.group.ID)
	}
	h.mu.Unlock()
	h.Leave()
}

func (h *hub) link(to engine.NodeID) *link {
	l, ok := h.links.Load(to)
	if !ok {
		l, _ = h.links.LoadOrStore(to, &link{hub: h, to: to})
	}
	return l.(*link)
}

func (h *hub) eachLink(f func(*link)) {
	h.links.Range(func(_, l any) bool { f(l.(*link)); return true })
}

// flush sends all waiting heartbeats at once.
func (h *hub) flush() { h.eachLink((*link).flush) }

// serve answers the heartbeats of one connection until it ends.
func (h *hub) serve(c engine.PeerConn) {
	from := &servedConn{from: c.From()}
	from.out = newGatherer(c, func(b []byte, a heartbeatAnswer) ([]byte, bool) { return a.append(b), true }, func(error) { _ = c.Close() })
	defer from.out.stop()
	r := bufio.NewReader(c)
	var buf []byte
	for {
		var err error
		if buf, err = readItems(r, heartbeatBytes, buf); err != nil {
			h.log.Debug("a connection for heartbeats has ended", "peer", c.From(), "err", err)
			if !from.heard.time().IsZero() { // the other node's own check sends nothing
				h.Go(func() { h.checkLeader(from.from) })
			}
			return
		}
		from.heard.now()
		h.answer(buf, from)
	}
}

// answerWithin is how long the replicas of one frame may take to answer. After that, the
// answers so far are sent, and another goroutine continues with the next replica.
const answerWithin = 5 * time.Millisecond

// frame has the heartbeats that arrived together. The field "next" is the index of the next
// heartbeat to answer, and "left" is the number of answers that are still missing.
type frame struct {
	hub   *hub
	from  *servedConn
	beats []heartbeat
	next  atomic.Int64
	left  atomic.Int64
}

// answer passes the heartbeats of one frame to their replicas.
func (h *hub) answer(items []byte, from *servedConn) {
	f := &frame{hub: h, from: from}
	for ; len(items) > 0; items = items[heartbeatBytes:] {
		var b heartbeat
		if b.read(items); b.kind != beatEnds {
			f.beats = append(f.beats, b)
		} else if g := h.replica(&b); g != nil {
			g.onLeaderEnds(from, b.number)
		}
	}
	if len(f.beats) == 0 {
		from.out.touch()
		return
	}
	f.left.Store(int64(len(f.beats)))
	go f.ask()
}

// ask asks one replica after the other. If a replica's storage hangs, only this
// goroutine blocks, and another goroutine continues with the next replica.
func (f *frame) ask() {
	hangs := time.AfterFunc(answerWithin, f.ask)
	defer hangs.Stop()
	for {
		i := int(f.next.Add(1)) - 1
		if i >= len(f.beats) {
			return
		}
		b := &f.beats[i]
		a, isReady := heartbeatAnswer{kind: noReplica}, true
		g := f.hub.replica(b)
		switch {
		case g == nil:
		case b.kind == beatOnce || b.kind == beatStanding:
			a = g.answerHeartbeat(f.from.from, b.term)
		case b.kind <= beatAsksConfirmedIndex:
			a, isReady = g.answerQuestion(f.from, b)
		default:
			a.kind = notParticipating
		}
		a.number = b.number
		within := answerWithin
		if f.left.Add(-1) == 0 {
			within = 0
		}
		if isReady {
			f.from.out.add(a, within)
		} else if within == 0 {
			f.from.out.flush()
		}
		if b.kind == beatStanding && a.success && a.term == b.term {
			g.keepReceived(f.from, b, a.run) // must follow out.add: keepReceived may end the standing heartbeat, and the end must not be sent before the answer
		}
	}
}

// replica returns the replica that a heartbeat is for, or nil if this node does not have it.
func (h *hub) replica(b *heartbeat) *Group {
	h.mu.RLock()
	defer h.mu.RUnlock()
	if g := h.groups[b.group]; g != nil && g.group.Incarnation == b.incarnation {
		return g
	}
	return nil
}
