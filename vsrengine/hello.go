package vsrengine

import (
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// This file decides which messages are accepted from a peer (D18). Two replicas of a group
// exchange hellos before they accept each other's messages. A hello holds the settings that
// must be the same on all replicas, the sender's start number (how often it was started),
// and what the sender remembers of the receiver: its start number and its promises. A
// replica stops if a peer remembers a later start of this replica, or a promise that is not
// on this replica's disk: the disk is then an old copy.

// peer is what this replica knows of another replica. Only the loop uses it.
type peer struct {
	node        engine.NodeID
	member      bool // the newest membership has the peer; only then are its starts compared
	accepted    bool // the peer's hello was accepted, so its messages are accepted too
	duplicate   bool // two running replicas have this id: neither is accepted
	logged      bool // it was logged that this peer's messages are ignored
	incarnation vsr.Nonce
	boot        uint64    // the peer's start number
	heard       time.Time // when the peer's last message came; not in ticks, because a busy computer loses ticks
	helloTick   uint64    // tick at which the peer was last asked for its hello
	remembers   error     // the peer remembers an earlier replica on this node: see checkRemembered
	fetched     int64     // how many bytes it has of the snapshot that it is fetching from this replica
}

func (k *peer) noteFetch(m *vsr.Message) {
	switch m.Kind {
	case vsr.GetChunk:
		k.fetched = int64(m.Seq)
	case vsr.GetSnapshot, vsr.PrepareOK:
		k.fetched = 0
	}
}

// peerOn returns what is known of the replica on a node. For a new node, it adds an
// entry to e.peers.
func (e *replica) peerOn(node engine.NodeID) *peer {
	id := replicaID(node)
	k := e.peers[id]
	if k == nil {
		k = &peer{node: node}
		e.peers[id] = k
		e.nodes[id] = node
	}
	return k
}

// accepts reports whether a message from a node is accepted as a message of the replica
// with this id. Until the node has sent an acceptable hello, this method also
// asks the node for one, at most once in helloTicks ticks.
func (e *replica) accepts(from engine.NodeID, id vsr.ID) bool {
	k := e.peers[id]
	if k == nil {
		if replicaID(from) != id {
			return false
		}
		k = e.peerOn(from)
	}
	if k.node != from {
		return false
	}
	k.heard = e.now
	if !k.accepted && (k.helloTick == 0 || e.ticks >= k.helloTick+helloTicks) {
		k.helloTick = max(e.ticks, 1)
		e.sayHello(from, false)
	}
	return k.accepted
}

// helloTicks is the interval at which a peer is asked for its hello.
const helloTicks = 10

// newHello returns a hello that does not say what this replica remembers of the
// receiver. It is safe for concurrent use.
func (e *replica) newHello(to vsr.ID) *vsrwire.Hello {
	return &vsrwire.Hello{
		Group: e.conf.Group.ID, From: e.id, To: to, Incarnation: e.incarnation, Boot: e.boot, Memory: e.set.memory,
		PipelineMax: uint32(e.set.pipeline), BatchBytesMax: uint32(e.set.batchBytes), Recoveries: uint64(e.conf.Group.Incarnation),
	}
}

// sayHello sends a hello to a node. The hello contains what this replica remembers of the
// replica on that node.
func (e *replica) sayHello(to engine.NodeID, reply bool) {
	id := replicaID(to)
	h := e.newHello(id)
	h.Reply = reply
	if k := e.peers[id]; k != nil && k.member && k.boot != 0 {
		h.Known, h.SeenIncarnation, h.SeenBoot, h.Seen = true, k.incarnation, k.boot, e.core.Witnessed(id)
	}
	e.hub.link(to).hello(h)
}

func (e *replica) onHello(from engine.NodeID, h *vsrwire.Hello) {
	if h.From != replicaID(from) || h.To != e.id {
		return
	}
	e.core.StopRestingWith(h.From)
	k := e.peerOn(from)
	if why := e.whyIncompatible(h); why != "" {
		e.refusePeer(k, why)
		return
	}
	switch {
	case h.Boot > k.boot, !k.member:
		k.duplicate = false
	case h.Boot < k.boot:
		// A late hello from before a restart looks like that of an old copy. Only the peer can tell: if its
		// disk is old, the reply stops it.
		k.accepted = false
		e.sayHello(from, true)
		return
	case h.Incarnation != k.incarnation || k.duplicate:
		k.duplicate = true
		e.refusePeer(k, "two running replicas have the same id: one of them uses a copied disk; stop both, and give one an empty disk and a new id")
		e.sayHello(from, true)
		return
	}
	k.incarnation, k.boot = h.Incarnation, h.Boot
	if !e.checkRemembered(from, h) {
		return
	}
	k.accepted, k.logged = true, false
	if !h.Reply {
		e.sayHello(from, true)
	}
}

// whyIncompatible returns why two replicas cannot be in the same group; "" if they can.
func (e *replica) whyIncompatible(h *vsrwire.Hello) string {
	switch {
	case h.Memory != e.set.memory:
		return "its durability differs from this replica's"
	case h.Recoveries != uint64(e.conf.Group.Incarnation):
		return fmt.Sprintf("it belongs to incarnation %d of the group, this replica to %d: one of them was left out of a recovery", h.Recoveries, e.conf.Group.Incarnation)
	case int(h.PipelineMax) != e.set.pipeline || int(h.BatchBytesMax) != e.set.batchBytes:
		return fmt.Sprintf("the group's constants differ: it has %s = %d, %s = %d, this replica has %d and %d",
			optPipeline, h.PipelineMax, optBatchBytes, h.BatchBytesMax, e.set.pipeline, e.set.batchBytes)
	case h.Boot == 0:
		return "its hello has no start number"
	}
	return ""
}

func (e *replica) refusePeer(k *peer, why string) {
	k.accepted = false
	if !k.logged {
		k.logged = true
		e.log.Error("messages of another replica of the group are ignored", "peer", k.node, "why", why)
	}
}

// checkRemembered compares what a peer remembers of this replica with this replica's
// disk. If the disk lacks something that the peer remembers, checkRemembered returns false. It
// also stops the replica, unless that is a joiner: see stopIfRemembered.
func (e *replica) checkRemembered(from engine.NodeID, h *vsrwire.Hello) bool {
	k := e.peerOn(from)
	k.remembers = nil
	if !h.Known {
		return true
	}
	switch {
	case e.boot == 1 && (h.SeenBoot > 1 || h.SeenIncarnation != e.incarnation):
		k.accepted = false
		k.remembers = forgotError{fmt.Errorf("this replica's directory is new, but node %s remembers start %d of it: the disk was wiped; %s", from, h.SeenBoot, adviseReplace)}
		if e.conf.Bootstrap != nil {
			e.Stop(k.remembers)
		}
	case h.SeenBoot > e.boot:
		e.Stop(forgotError{fmt.Errorf("this replica's disk is an old copy, or a copy of it has run elsewhere: node %s remembers start %d, and this is only start %d; %s", from, h.SeenBoot, e.boot, adviseReplace)})
	case h.SeenBoot == e.boot && h.SeenIncarnation != e.incarnation:
		e.Stop(forgotError{fmt.Errorf("another process runs or ran on a copy of this replica's disk: node %s has heard from it; %s", from, adviseReplace)})
	case e.core.Where().Phase == vsr.Halted:
		// An earlier message has halted the core, and updateStatus reports why.
	default:
		e.core.Confirm(h.Seen)
		if e.core.Where().Phase != vsr.Halted {
			return true
		}
		e.Stop(forgotError{fmt.Errorf("this replica's disk lacks entries that it had confirmed to node %s: the disk was rolled back; %s", from, adviseReplace)})
	}
	return false
}

// forgotError is the reason to stop a replica whose disk lacks what the replica had
// promised. Such a replica must not be started again: each start raises its start
// number, and after enough starts the peers would accept it.
type forgotError struct{ error }

const adviseReplace = "it must not vote again as it is: run 'diarchy group replace', which starts it afresh"

// onDisconnect is called at the end of a connection. "doubt" is true if the peer's process may have ended.
func (e *replica) onDisconnect(from engine.NodeID, doubt bool) {
	e.enqueueNews(func() {
		id := replicaID(from)
		e.core.StopRestingWith(id)
		if doubt && e.trace != nil && id == e.where.Primary {
			e.trace.onDoubt("sees the primary's connection close", e.primaryContact)
		}
		if doubt {
			e.core.Doubt(id)
		}
	})
}

// linkTo returns the link to a replica; nil while the replica's node is not known.
func (e *replica) linkTo(id vsr.ID) *link {
	if l := e.links[id]; l != nil {
		return l
	}
	node, ok := e.nodes[id]
	if !ok {
		return nil
	}
	l := e.hub.link(node)
	e.links[id] = l
	return l
}

// learnNodes records the members of a new membership. What is known of a node that was no member is
// forgotten when it is added: it may be of an earlier replica, which an empty one has replaced.
func (e *replica) learnNodes(m *vsr.Membership, first bool) {
	for id, k := range e.peers {
		k.member = k.member && m.Role(id) != 0
	}
	for _, x := range m.Members {
		if x.ID == e.id || x.Name == "" {
			continue
		}
		k := e.peerOn(engine.NodeID(x.Name))
		if !k.member && !first {
			*k = peer{node: k.node}
		}
		k.member = true
	}
}

// stopIfRemembered stops a joiner whose primary remembers an earlier replica on this node. A backup's memory
// proves nothing: it may have missed that the earlier replica was removed.
func (e *replica) stopIfRemembered(m *vsr.Message) {
	if k := e.peers[m.From]; k != nil && k.remembers != nil && onlyFromPrimary(m.Kind) && e.where.Phase == vsr.Retired {
		e.Stop(k.remembers)
	}
}

// forgetStarts is called when this replica has skipped a membership. Any peer may have been removed and added
// again, with an empty disk. The hellos make the running ones tell their starts again.
func (e *replica) forgetStarts() {
	for _, k := range e.peers {
		k.boot, k.duplicate = 0, false
		e.sayHello(k.node, false)
	}
}

// greetVoters prepares the links to the voters of a group that this replica is about to join. The
// core asks them before it adopts their membership.
func (e *replica) greetVoters(m *vsr.Membership) {
	for _, x := range m.Members {
		if x.Role == vsr.Voter && x.ID != e.id && x.Name != "" && !e.peerOn(engine.NodeID(x.Name)).accepted {
			e.sayHello(engine.NodeID(x.Name), false)
		}
	}
}
