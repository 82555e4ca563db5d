package vsrsim

import "github.com/diarchy/diarchy/vsrengine/vsr"

// The replicas of an idle group rest: they send no heartbeats (see rest.go of package vsr).
// Instead, their nodes send each other beats, which can be late or lost like messages. A node
// notices when another node was restarted, because the connection between them ends.

// contact is what a node knows of the others, by their index.
type contact struct {
	heardAt [nodesMax]uint64 // when the newest beat or message arrives; in the future if it is still on its way
	life    [nodesMax]uint32 // the other node's node.life when the connection was made
}

// tickAtRest passes a tick to a resting replica. It returns false if the replica does not rest.
func (w *world) tickAtRest(n *node) bool {
	if w.o.Rest == 0 {
		return false
	}
	now := w.now / microticks
	for _, p := range w.nodes {
		if w.network.isCut(p, n) {
			continue
		}
		if old := n.contact.life[p.index]; old != p.life {
			n.contact.life[p.index] = p.life
			n.r.StopRestingWith(p.id)
			w.perform(n)
		}
		if p.up && !p.paused && now%uint64(w.o.Beat) == 0 && p.r.RestsWith(n.id) && (w.healing || !w.dNet.chance(w.o.Loss)) {
			n.contact.heardAt[p.index] = max(n.contact.heardAt[p.index], w.now+w.delay())
		}
	}
	if n.r.Rest() == 0 {
		return false
	}
	w.counts.RestTicks++
	n.r.Rested(1, func(id vsr.ID) uint64 {
		return (w.now - min(w.now, n.contact.heardAt[id-1])) / microticks
	})
	if n.r.Rest() == 0 {
		w.counts.RestsEnded++
	}
	return true
}
