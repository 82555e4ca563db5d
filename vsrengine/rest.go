package vsrengine

import (
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// A replica of an idle group rests (vsr/rest.go). It then needs neither ticks nor heartbeats:
// every frame that its node receives from the node of another replica shows that the other
// replica is alive. Nodes that share resting groups send each other a frame every beatTicks.
//
// A frame shows that a replica is alive only if the replica has neither stopped nor restarted since
// the group agreed to rest. So a replica stops resting with another at a new connection, at the end of
// a connection, and at every hello. A replica that stops sends a hello for this reason, and a node
// does so for a replica whose loop hangs (hang.go).

// beatGroup is the group ID in a beat, the frame that nodes send for resting groups. No node has
// a group with this ID, so the receiver skips the message.
var beatGroup = engine.UUID{'b', 'e', 'a', 't'}

// emptyMessage is the message of a beat and of an offer. Only its group has a meaning.
var emptyMessage = vsr.Message{Kind: vsr.Commit}

// heard is when a node has received the last frame from a peer.
type heard struct {
	tick  atomic.Uint64
	after atomic.Int64 // the time from the hub's start to the frame
}

func (l *link) onFrame() {
	l.heard.tick.Store(l.h.clock.ticks.Load())
	l.heard.after.Store(int64(time.Since(l.h.begun)))
}

// silence returns the number of ticks since the last frame from the peer. It does not count ticks
// that the hub's clock has skipped.
func (l *link) silence() uint64 {
	counted := l.h.clock.ticks.Load() - l.heard.tick.Load()
	return min(counted, uint64((time.Since(l.h.begun)-time.Duration(l.heard.after.Load()))/tick))
}

// isSilent reports whether the peer has sent nothing for more than two intervals of beats.
func (l *link) isSilent() bool { return l.silence() > 2*beatTicks }

// contact returns the time at which the last frame came from the peer.
// It counts back from now, because the time of day may have been set since the hub's start.
func (l *link) contact() time.Time {
	now := time.Now()
	return now.Add(time.Duration(l.heard.after.Load()) - now.Sub(l.h.begun))
}

// beat sends an empty message, without waiting.
func (l *lane) beat() {
	l.put(outgoing{msg: emptyMessage})
	if l.sending.TryLock() {
		sent := l.writeNonBlocking()
		l.sending.Unlock()
		if sent {
			return
		}
	}
	l.notify()
}

// passRest tells a resting core how many ticks have passed, and for how many ticks each peer has
// been silent.
func (e *replica) passRest(ticks uint64) {
	e.now = time.Now()
	e.ticks += ticks
	e.core.Rested(ticks, func(id vsr.ID) uint64 {
		l := e.linkTo(id)
		if k := e.peers[id]; k != nil {
			k.heard = l.contact()
		}
		if id == e.where.Primary {
			e.primaryContact = l.contact()
		}
		return l.silence()
	})
}

// updateRest is called after every iteration of the loop. While the replica rests, the hub
// does not tick it, and exchanges beats with the nodes that the replica relies on.
func (e *replica) updateRest() {
	rest := e.core.Rest()
	if rest == 0 && !e.rests {
		return
	}
	e.refreshStatus() // the periodic refresh (refreshEvery) may never be due between two rests
	var with map[engine.NodeID]*link
	if rest > 0 {
		e.due.Store(e.passed + uint64(rest))
		with = map[engine.NodeID]*link{}
		for id, node := range e.nodes {
			if e.core.RestsWith(id) {
				with[node] = e.linkTo(id)
			}
		}
	}
	if !maps.Equal(with, *e.restsWith.Load()) {
		e.setRestsWith(with)
	}
	if e.rests != (rest > 0) {
		e.rests = !e.rests
		e.hub.setAwake(e, !e.rests)
	}
	if e.rests {
		e.hub.wakes.freeSlot(e)
	}
}

// missesBeats reports whether the replica rests with a node that has been silent for long enough to
// concern it. It is safe for concurrent use.
func (e *replica) missesBeats() bool {
	for _, l := range *e.restsWith.Load() {
		if l.isSilent() && l.silence() >= e.set.silentN {
			return true
		}
	}
	return false
}

// reliesOnBeats reports whether the replica rests together with another. It is safe for concurrent
// use.
func (e *replica) reliesOnBeats() bool { return len(*e.restsWith.Load()) > 0 }

func (e *replica) setRestsWith(with map[engine.NodeID]*link) {
	for _, l := range with {
		l.resting.Add(1)
	}
	for _, l := range *e.restsWith.Swap(&with) {
		l.resting.Add(-1)
	}
}

// endRestOf makes the replica on another node stop resting with this one.
func (e *replica) endRestOf(node engine.NodeID) {
	h := e.newHello(replicaID(node))
	h.Reply = true
	e.hub.link(node).hello(h)
}

// sayGoodbye tells the other replicas that this replica stops. It does so even if this replica does
// not rest: the others may begin to rest before this replica knows that all have agreed.
func (e *replica) sayGoodbye() {
	for _, k := range e.peers {
		if k.accepted {
			e.endRestOf(k.node)
		}
	}
	e.setRestsWith(nil)
}

// addContacts updates the status of a resting replica: the last frame from a node also counts
// as a message from the replica on it.
func (e *replica) addContacts(s *engine.Status) {
	with := *e.restsWith.Load()
	if len(with) == 0 {
		return
	}
	if l := with[s.Leader]; l != nil {
		s.LeaderContact = l.contact()
	}
	if s.Role != engine.RoleLeader {
		return
	}
	s.LeaderContact = time.Now()
	for _, l := range with {
		if at := l.contact(); l.isSilent() && at.Before(s.LeaderContact) {
			s.LeaderContact = at // the replica may have lost its quorum, and still be waiting in the wakeQueue
		}
	}
	s.Peers = slices.Clone(s.Peers)
	for i := range s.Peers {
		if l := with[s.Peers[i].Node]; l != nil {
			s.Peers[i].Contact = l.contact()
		}
	}
}
