package gossip

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// Roster is what the catalogue and gossip say about the cluster's nodes at one moment.
type Roster struct {
	view      *view.View
	members   []service.NodeInfo
	hasGossip bool
	self      engine.NodeID
	version   string // this node's release
}

// Roster joins a view with what gossip says now.
func (g *Listener) Roster(v *view.View) Roster {
	return Roster{view: v, members: g.Members(), hasGossip: g.cfg.Members != nil, self: g.cfg.ID, version: g.cfg.Version}
}

// selfAnd returns this node, and the members that have one of the given states.
func (r Roster) selfAnd(states ...string) map[engine.NodeID]bool {
	ids := map[engine.NodeID]bool{r.self: true}
	for _, m := range r.members {
		if slices.Contains(states, m.Status) {
			ids[m.ID] = true
		}
	}
	return ids
}

// IsJoining reports whether a live node has this name or id but is not in the catalogue
// yet.
func (r Roster) IsJoining(name string) bool {
	return slices.ContainsFunc(r.members, func(m service.NodeInfo) bool {
		return m.Status == "alive" && (m.Name == name || string(m.ID) == name) && r.view.Nodes[m.ID] == nil && !r.view.State.HasDeparted(m.ID)
	})
}

// HasLeft reports whether gossip remembers that a node has left.
func (r Roster) HasLeft(name string) bool {
	return slices.ContainsFunc(r.members, func(m service.NodeInfo) bool {
		return m.Status == "left" && (m.Name == name || string(m.ID) == name)
	})
}

// IsUpgrading reports whether the nodes that are alive run different releases.
func (r Roster) IsUpgrading() bool {
	return slices.ContainsFunc(r.members, func(m service.NodeInfo) bool { return m.Status == "alive" && m.Version != r.version })
}

// Unseen lists the cluster's nodes that this node's gossip does not count as alive; nil
// without gossip.
func (r Roster) Unseen() []engine.NodeID {
	if !r.hasGossip {
		return nil
	}
	alive, out := r.selfAnd("alive"), []engine.NodeID{}
	for id, c := range r.view.Nodes {
		if !alive[id] && c.Former == "" {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}

// Candidates are the nodes that a group may be placed on: all nodes of the catalogue except
// those that are being drained, have been replaced, or count as gone in gossip.
func (r Roster) Candidates() []engine.NodeID {
	present := r.selfAnd("alive", "suspect", "unknown")
	ids := []engine.NodeID{}
	for id, c := range r.view.Nodes {
		if (present[id] || !r.hasGossip) && c.IsFree() {
			ids = append(ids, id)
		}
	}
	return service.SortedIDs(ids)
}

// VoteCandidates are those of the Candidates that may get a vote.
func (r Roster) VoteCandidates() []engine.NodeID {
	return r.view.State.On(catalogue.Active, r.Candidates())
}

// Absences has, for each node that is gone, the time at which this was first noticed.
type Absences map[engine.NodeID]time.Time

// Absences returns the nodes of the catalogue that are gone now.
func (r Roster) Absences(before Absences, now time.Time) Absences {
	present, gone := r.selfAnd("alive", "suspect"), Absences{}
	for _, id := range slices.AppendSeq(r.view.State.Unregistered(), maps.Keys(r.view.Nodes)) {
		if !present[id] {
			gone[id] = cmp.Or(before[id], now)
		}
	}
	return gone
}

// Overdue returns the nodes whose replicas are to be replaced, because they have been gone for the
// given time. If that is 0, there are none. Mixed releases are no reason to wait: a rollout that replaces
// servers ends only if their replicas move.
func (r Roster) Overdue(gone Absences, now time.Time, after time.Duration) (ids []engine.NodeID) {
	if after <= 0 || !r.hasGossip {
		return nil
	}
	for id, since := range gone {
		if now.Sub(since) >= after {
			ids = append(ids, id)
		}
	}
	return service.SortedIDs(ids)
}

// Unregistered counts the live nodes that the catalogue does not have yet, except those of other clusters.
func (r Roster) Unregistered() int {
	live := map[engine.NodeID]bool{r.self: true}
	for _, m := range r.members {
		if m.Status == "alive" && (m.Cluster == r.view.State.Cluster || m.Cluster == engine.UUID{}) {
			live[m.ID] = true
		}
	}
	for id := range r.view.Nodes {
		delete(live, id)
	}
	return len(live)
}
