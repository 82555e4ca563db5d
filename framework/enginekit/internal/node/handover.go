package node

import (
	"math/rand/v2"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/internal/codec"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// KitHandover is the kit's own message. The leader of Term asks the receiver to campaign. Its name identifies it on the wire.
type KitHandover struct{ Term uint64 }

// silentTicks is how long a transfer waits to hear from a named successor. In some protocols, an idle follower sends nothing.
const silentTicks = 3

// handover is a leadership transfer in progress. It exists only while the replica shows itself as the leader.
type handover struct {
	// to is the successor, or None while any member will do.
	to protocol.ID
	// alive has the possible successors that have sent a message since the transfer began.
	alive []protocol.ID
	// hasAsked is set from a KitHandover until the next tick.
	hasAsked bool
	ticks    int
}

// CanCampaign reports whether a protocol is a protocol.Campaigner. It starts a replica to find out, and discards it.
func CanCampaign(spec protocol.Spec, messages *codec.Codec) bool {
	n, err := Open(Config{
		New: spec.New, Codec: messages, Members: make([]engine.NodeID, 3), Self: 1, Rand: rand.New(rand.NewPCG(1, 1)), MessageBytesMax: 1 << 20,
	}, Stored{})
	return err == nil && n.CanCampaign()
}

// CanCampaign reports whether the protocol is a protocol.Campaigner.
func (n *Node) CanCampaign() bool {
	_, ok := n.protocol.(protocol.Campaigner)
	return ok
}

// BeginHandover begins to transfer leadership to another member, or for None to the first that is ready. Status must show a leader.
// The transfer lasts until the replica stops leading, or until EndHandover.
func (n *Node) BeginHandover(to protocol.ID) { n.handover = &handover{to: to} }

// EndHandover gives a transfer up, and reports whether there was one. The successor may still campaign.
func (n *Node) EndHandover() bool {
	was := n.handover
	n.handover = nil
	return was != nil
}

// TakesProposals reports whether Propose may be called. A transfer holds proposals back so that the successor can catch up,
// but only once that has answered. So a transfer to a dead member delays no client.
func (n *Node) TakesProposals() bool {
	return n.shown.Role == protocol.Leader && (n.handover == nil || len(n.handover.alive) == 0)
}

func (h *handover) hear(from protocol.ID) {
	if h != nil && (h.to == protocol.None || h.to == from) && !slices.Contains(h.alive, from) {
		h.alive = append(h.alive, from)
	}
}

// askSuccessor sends a KitHandover once every proposal has its outcome, and the successor has the whole log.
func (n *Node) askSuccessor() {
	h := n.handover
	if h == nil || h.hasAsked || len(n.clients.pending) > 0 {
		return
	}
	hasLog := func(id protocol.ID) bool { return n.Match(id) >= n.log.last() }
	switch i := slices.IndexFunc(h.alive, hasLog); {
	case i >= 0:
		h.to, h.alive = h.alive[i], h.alive[i:i+1]
	case h.to == protocol.None || h.ticks < silentTicks || !hasLog(h.to):
		return
	}
	h.hasAsked = true
	p := n.encode(h.to, KitHandover{Term: n.durableTerm})
	n.stamp(&p, engine.PurposeElection)
	n.send([]Packet{p})
}

// onHandover ignores a request that is repeated or late: the term has changed since.
func (n *Node) onHandover(m KitHandover) {
	if c, ok := n.protocol.(protocol.Campaigner); ok && m.Term == n.state.Term && n.reported.Role != protocol.Leader {
		c.Campaign()
		n.handedTerm = n.state.Term
	}
}

// IsHanded reports whether the replica leads because the previous leader has transferred its leadership.
func (n *Node) IsHanded() bool {
	return n.shown.Role == engine.RoleLeader && n.handedTerm != 0 && n.handedTerm == n.state.Term
}
