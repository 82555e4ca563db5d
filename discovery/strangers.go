package discovery

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// A conflict of names can keep two parts of one cluster apart for ever: lost nodes return after their names
// were given to new ones. Gossip cannot tell which part is right. So it admits nobody, but keeps the
// addresses of the other part's nodes, the strangers, and the node asks them over the peer port.

// strangersMax limits the remembered strangers. One that answers is enough.
const strangersMax = 16

// Strangers returns nodes of this cluster that are not alive members, because a conflict of names has recently
// kept them out, or has kept this node out of their pool. PeerAddr knows them. Their Since is when they were
// last heard of. For a node without a cluster, they are the nodes whose names another cluster's nodes have taken in its pool.
func (p *Pool) Strangers() []Member {
	h := p.members
	h.mu.Lock()
	defer h.mu.Unlock()
	out := make([]Member, 0, len(h.strangers))
	for _, r := range h.strangers {
		if h.isOtherCluster(r.meta.Cluster) {
			continue
		}
		m := p.memberOf(&r)
		m.Self = false
		out = append(out, m)
	}
	return out
}

// noteStranger remembers a node on the other side of a conflict of names. The caller holds mu.
func (h *memberTable) noteStranger(r record) {
	if r.meta.Cluster == (engine.UUID{}) || h.isAlive(r.meta.ID) || r.meta.Cluster != h.self.meta.Cluster && !h.isOfRivalCluster(&r) {
		return
	}
	_, known := h.strangers[r.meta.ID]
	if !known && len(h.strangers) >= strangersMax {
		return
	}
	r.since = h.now()
	if h.strangers[r.meta.ID] = r; !known {
		h.membersChanged()
	}
}

// isOfRivalCluster reports whether this node has no cluster, and already knows a node's name from another cluster than that
// node's. The caller holds mu.
func (h *memberTable) isOfRivalCluster(r *record) bool {
	none, known := engine.UUID{}, h.byName[r.name]
	return h.self.meta.Cluster == none && known != nil && known.meta.Cluster != none && known.meta.Cluster != r.meta.Cluster
}

// isAlive reports whether this node or an alive member has an id. The caller holds mu.
func (h *memberTable) isAlive(id engine.UUID) bool {
	for _, r := range h.byName {
		if r.meta.ID == id && r.status == Alive {
			return true
		}
	}
	return id == h.self.meta.ID
}

// forgetStrangers forgets those whose conflict is over. The caller holds mu.
func (h *memberTable) forgetStrangers(now time.Time) {
	for id, r := range h.strangers {
		if now.Sub(r.since) > h.conflicts.kept {
			delete(h.strangers, id)
			h.membersChanged()
		}
	}
}
