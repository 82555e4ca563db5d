package framework

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/service"
)

// GroupStatus implements Service. It asks all replicas at once. The field Problems of the
// result says what is wrong.
func (n *Node) GroupStatus(ctx context.Context, group string) (service.GroupStatus, error) {
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return service.GroupStatus{}, err
	}
	return n.survey.GroupStatus(ctx, t.Info), nil
}

// Membership returns a group's members and its leader, as this node's replica knows them. Without one, it asks the others.
func (n *Node) Membership(ctx context.Context, group string) (engine.Membership, engine.NodeID, error) {
	if t, ok := n.router.Lookup(group); ok && t.Local != nil {
		s := t.Local.EngineStatus()
		s.Membership.Members = slices.Clone(s.Membership.Members)
		return s.Membership, s.Leader, nil
	}
	s, err := n.GroupStatus(ctx, group)
	return s.Membership, s.Leader, err
}

// Groups implements Service.
func (n *Node) Groups(ctx context.Context) ([]service.GroupInfo, error) {
	n.catalogue.Refresh(ctx)
	v := n.views.Get()
	out := []service.GroupInfo{}
	for _, g := range v.State.Groups {
		out = append(out, g.GroupInfo)
	}
	// Groups hosted on this node are listed even if this node has never had a
	// catalogue.
	for id, r := range n.replicas.All().ByID {
		if v.ByID[id] == nil && v.State.Tombstone(id) == nil {
			out = append(out, r.Info())
		}
	}
	slices.SortFunc(out, func(a, b service.GroupInfo) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

// Nodes implements Service. It lists the nodes of the catalogue, with their state from
// gossip, then the nodes that only gossip knows.
func (n *Node) Nodes(context.Context) ([]service.NodeInfo, error) {
	v := n.views.Get()
	byID := map[engine.NodeID]service.NodeInfo{}
	for _, m := range n.gossip.Members() {
		byID[m.ID] = m
	}
	for id, c := range v.Nodes {
		m, gossiped := byID[id]
		if !gossiped {
			m = n.peerCalls.Heard.Node(id)
			m.Status = "unknown"
			if n.cfg.Members != nil {
				m.Status = "failed"
			}
		}
		m.ID, m.Name, m.Cluster = id, c.Name, v.State.Cluster
		if m.Version == "" {
			m.Version = c.Version
		}
		byID[id] = m
	}
	byID[n.cfg.ID] = n.Self()
	out := make([]service.NodeInfo, 0, len(byID))
	for id, m := range byID {
		if id != n.cfg.ID {
			m.Self, m.Groups, m.Unseen = false, v.GroupNamesOn(id), n.peerCalls.Heard.Unseen(id)
		} else {
			m.Unseen = n.gossip.Roster(v).Unseen()
			// As for the others, a group counts before its replica has started.
			m.Groups = slices.Compact(slices.Sorted(slices.Values(slices.Concat(m.Groups, v.GroupNamesOn(id)))))
		}
		if c := v.Nodes[id]; c != nil {
			m.Zone = c.Zone
		}
		if id != n.cfg.ID && !router.MayAdvertise(v, id, m.Status) {
			m.ClientAddr = ""
		}
		out = append(out, m)
	}
	slices.SortFunc(out, func(a, b service.NodeInfo) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
	return out, nil
}

// Incarnation implements Service.
func (n *Node) Incarnation() uint32 {
	if g := n.views.Get().ByName[service.SystemGroup]; g != nil {
		return g.Incarnation
	}
	return 0
}

// Secrets asks the registered nodes for their keys and certificates. Nodes that do not answer
// are missing from the result.
func (n *Node) Secrets(ctx context.Context) map[engine.NodeID]*service.NodeSecrets {
	out := map[engine.NodeID]*service.NodeSecrets{}
	for id, a := range n.survey.AskCluster(ctx, n.views.Get().State, nil) {
		if a.Reached && a.Info.Secrets != nil {
			out[id] = a.Info.Secrets
		}
	}
	return out
}

// Now returns the cluster's time. That is this node's clock, unless it is far from the others'. The second
// result is false while the node compares them, after its start or after its clock was set.
func (n *Node) Now() (time.Time, bool) {
	system := n.replicas.Live(n.identity.SystemID())
	return n.rollCall.ClusterTime(n.cfg.Now(), system)
}

// AwaitLeading waits until the term in which this node leads a group differs from the known one, and
// returns it. That term is 0 while the node does not lead. If ctx ends first, the result is the known term.
func (n *Node) AwaitLeading(ctx context.Context, group string, known engine.Term) engine.Term {
	for {
		var now engine.Term
		var role <-chan struct{}
		replicas := n.Changed()
		if r := n.replicas.All().ByName[group]; r != nil {
			if g := r.Live(); g != nil {
				role = g.EngineChanged()
				if s := g.EngineStatus(); s.Role == engine.RoleLeader {
					now = s.Term
				}
			}
		}
		if now != known {
			return now
		}
		select {
		case <-role:
		case <-replicas:
		case <-ctx.Done():
			return known
		}
	}
}

// ClusterHealth implements Service.
func (n *Node) ClusterHealth(ctx context.Context) (service.ClusterHealth, error) {
	return n.monitor.ClusterHealth(ctx)
}

// Unready implements Service.
func (n *Node) Unready(ctx context.Context, q service.Question) []string {
	return n.monitor.Unready(ctx, q)
}

// LocalStatus implements Service.
func (n *Node) LocalStatus(group string) (service.ReplicaStatus, error) {
	r := n.replicas.All().ByName[group]
	if r == nil {
		return service.ReplicaStatus{}, engine.ErrNoSuchGroup.Because("this node has no replica of group %q", group)
	}
	return r.Report().Status, nil
}
