package discovery

import (
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/memberlist"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// refusal is the reason why a node is not admitted.
type refusal struct {
	reason string // a label of diarchy_gossip_refused_total
	text   string
}

func (r *refusal) Error() string { return r.text }

// NotifyAlive is called for every message that says that a node is alive, before
// memberlist accepts it. memberlist's node lock is held.
func (h *memberTable) NotifyAlive(n *memberlist.Node) error {
	r, err := recordOf(n)
	if err != nil {
		h.metrics.refused[refusedMalformed].Inc()
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if no := h.admit(&r); no != nil {
		h.metrics.refused[no.reason].Inc()
		if no.reason == refusedName {
			h.noteStranger(r)
		}
		notify.Poke(h.dirty)
		return no
	}
	return nil
}

// admit decides whether a node may be a member, given the current members. The caller
// holds mu.
//
// An address belongs to one process. So a message about another name or id at a known
// address is no conflict: it is outdated, or another node now uses the address.
// memberlist's probes find out which.
//
// The same name or id at another address has two possible causes. If the node was
// restarted elsewhere, the old address soon fails and the new one is admitted.
// Otherwise two running nodes have the same name or id. This conflict lasts until somebody
// solves it.
func (h *memberTable) admit(r *record) *refusal {
	if r.name == h.self.name && r.addr == h.self.addr {
		return nil // the message is about this node, perhaps about an earlier run: memberlist refutes outdated messages
	}
	if h.isOtherCluster(r.meta.Cluster) {
		text := fmt.Sprintf("%s belongs to cluster %s, this node to cluster %s: it is ignored; give each cluster its own gossip label or key",
			r, r.meta.Cluster, h.self.meta.Cluster)
		h.conflicts.note(OtherCluster, r, h.self.meta.Cluster.String(), text, h.now())
		// A node that joined another cluster after it was admitted here is no longer a
		// member.
		if known := h.byName[r.name]; known != nil && known.meta.ID == r.meta.ID && known.meta.Cluster != r.meta.Cluster {
			gone := *known
			gone.meta = r.meta
			h.byName[r.name] = &gone
			h.membersChanged()
		}
		return &refusal{refusedCluster, text}
	}
	if r.level < h.levelMin {
		return h.refuseOutdated(r)
	}
	if no := h.checkConflict(r, &h.self); no != nil {
		return no
	}
	if known := h.byName[r.name]; known != nil && known.status == Alive {
		if no := h.checkConflict(r, known); no != nil {
			return no
		}
	}
	for _, known := range h.byName {
		if known.meta.ID == r.meta.ID && known.name != r.name && known.status == Alive {
			return h.checkConflict(r, known)
		}
	}
	return nil
}

// checkConflict compares r with a known node that is alive, perhaps this node itself. The
// caller holds mu.
func (h *memberTable) checkConflict(r, known *record) *refusal {
	sameName, sameID := r.name == known.name, r.meta.ID == known.meta.ID
	if !sameName && !sameID {
		return nil
	}
	if r.addr == known.addr {
		if sameName {
			return nil // an earlier or later run of the same node
		}
		// The node was renamed. Its new name must wait until the node with the old name
		// is declared failed.
		return &refusal{refusedID, fmt.Sprintf("%s is known as %s", r, known.name)}
	}
	whose := "it is"
	if known == &h.self {
		whose = "this node is"
	}
	if sameID {
		text := fmt.Sprintf("node %s is announced at two addresses: as %s at %s, and as %s at %s. The second is refused while the first is alive. "+
			"If the node was restarted elsewhere, this ends by itself. If its data directory was copied, stop one of the two and give it its own data directory",
			r.meta.ID, known.name, known.addr, r.name, r.addr)
		h.conflicts.note(SameID, r, known.String(), text, h.now())
		return &refusal{refusedID, text}
	}
	text := fmt.Sprintf("the name %s is used by two nodes: by %s at %s, and by %s at %s. The second is refused while the first is alive (%s node %s): give one of them another name",
		r.name, known.meta.ID, known.addr, r.meta.ID, r.addr, whose, known.meta.ID)
	h.conflicts.note(SameName, r, known.String(), text, h.now())
	return &refusal{refusedName, text}
}

// NotifyMerge is called on both nodes before two nodes merge their lists of nodes. It refuses
// the other node's list if all nodes in it belong to another cluster, or if one of them has this
// node's name or id. memberlist sends the error to the joining node. NotifyAlive handles conflicts
// among other nodes.
func (h *memberTable) NotifyMerge(peers []*memberlist.Node) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	var foreign, conflict *refusal
	var friends []record
	for _, n := range peers {
		if n.State != memberlist.StateAlive && n.State != memberlist.StateSuspect {
			continue
		}
		r, err := recordOf(n)
		if err != nil {
			continue // NotifyAlive counts it as refused
		}
		if h.isOtherCluster(r.meta.Cluster) {
			h.second.note(r.addr, h.now())
			foreign = &refusal{refusedCluster, fmt.Sprintf("%s belongs to cluster %s, this node to cluster %s", &r, r.meta.Cluster, h.self.meta.Cluster)}
			continue
		}
		if friends = append(friends, r); r.addr == h.self.addr {
			continue
		}
		if no := h.checkConflict(&r, &h.self); no != nil && (conflict == nil || no.reason == refusedID) {
			conflict = no
		}
	}
	if conflict != nil {
		if conflict.reason == refusedName { // a copy of a running node must reach nobody
			for _, r := range friends {
				h.noteStranger(r)
			}
		}
		h.metrics.refused[conflict.reason].Inc()
		notify.Poke(h.dirty)
		return conflict
	}
	if foreign != nil && len(friends) == 0 {
		h.metrics.refused[refusedCluster].Inc()
		return foreign
	}
	return nil
}

// NotifyConflict is called when memberlist itself finds one name at two addresses. Normally
// admit has refused the second node before that.
func (h *memberTable) NotifyConflict(existing, other *memberlist.Node) {
	r, err := recordOf(other)
	if err != nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if known := h.byName[existing.Name]; known != nil && known.status == Alive {
		h.checkConflict(&r, known)
		notify.Poke(h.dirty)
	}
}

// ownConflict returns the newest conflict about this node's own name or id. Because of
// such a conflict, other nodes may refuse this node.
func (h *memberTable) ownConflict() (Conflict, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var newest Conflict
	for _, e := range h.conflicts.byKey {
		own := e.Name == h.self.name || e.ID == engine.NodeID(h.self.meta.ID.String())
		if own && (e.Kind == SameName || e.Kind == SameID) && e.Last.After(newest.Last) {
			newest = e.Conflict
		}
	}
	return newest, newest.Text != ""
}
