package framework

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/metadata"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/protocol/termination"
)

// Form makes this node a founder of a cluster. Package discovery gets the founders to
// agree, and then each of them calls Form with the same arguments. The parameter "cluster"
// must be ClusterID(nodes). The first SystemReplicas founders, ordered by id, vote in the
// system group. A second call does nothing, unless it names another cluster: that is an
// error.
func (n *Node) Form(ctx context.Context, cluster engine.UUID, nodes []engine.NodeID) error {
	nodes = service.SortedIDs(nodes)
	if !slices.Contains(nodes, n.cfg.ID) {
		return engine.ErrInvalid.Because("node %s is not one of the nodes that form the cluster", n.cfg.ID)
	}
	if want := catalogue.ClusterID(nodes); cluster != want {
		return engine.ErrInvalid.Because("cluster id %s does not belong to these %d nodes (expected %s)", cluster, len(nodes), want)
	}
	return n.identity.Adopt(ctx, cluster, nodes[:min(len(nodes), n.cfg.SystemReplicas)], n.gossip.LevelOfFounders(nodes))
}

// Join makes this node part of an existing cluster. The node registers itself as soon as
// it reaches another node of the cluster (see AwaitRegistered).
func (n *Node) Join(ctx context.Context, cluster engine.UUID) error {
	if cluster == (engine.UUID{}) {
		return engine.ErrInvalid.Because("the id of the cluster to join is missing")
	}
	return n.identity.Adopt(ctx, cluster, nil, 0) // the feature level comes with the catalogue
}

// AwaitRegistered waits until the catalogue has this node. It returns an error when ctx
// ends first, or when the catalogue refuses the node because another node has the same
// name.
func (n *Node) AwaitRegistered(ctx context.Context) error { return n.registration.Await(ctx) }

// FinishUpgrade implements Service.
func (n *Node) FinishUpgrade(ctx context.Context) error {
	ctx, cancel := router.WithDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	n.catalogue.Renew(ctx)
	return n.router.ClientError(n.levels.Raise(ctx, true))
}

// ReleaseStatus implements Service.
func (n *Node) ReleaseStatus(ctx context.Context) (service.ReleaseStatus, error) {
	n.catalogue.Renew(ctx)
	s := n.views.Get().State
	if s.Cluster == (engine.UUID{}) {
		return service.ReleaseStatus{}, engine.ErrNoQuorum.Because("this node does not know the cluster's nodes yet")
	}
	nodes := n.survey.AskCluster(ctx, s, s.AllGroups())
	out := service.ReleaseStatus{Level: s.FeatureLevel(), Newest: level.Max, Held: []string{}, Behind: []string{}}
	if out.Level < out.Newest {
		_, _, held := metadata.NextLevel(s, nodes, false)
		out.Held = append(out.Held, held...)
		for _, c := range s.Nodes { // an interrupted attempt to raise the level may have left a higher level in a node's data
			if a := nodes[c.ID]; a.Reached && a.Info.DataLevel > out.Level {
				out.Held = append(out.Held, fmt.Sprintf("node %s cannot go back any more: its data is ready for level %d", c.Name, a.Info.DataLevel))
			}
		}
	}
	for i := range s.Groups {
		if g := &s.Groups[i]; max(1, nodes.On(g.ID).Best().Status.Level) < out.Level {
			out.Behind = append(out.Behind, g.Name)
		}
	}
	for _, h := range health.Cluster(s, nodes).Nodes {
		r := service.NodeRelease{ID: h.ID, Name: h.Name, Version: h.Version, Reachable: h.Reachable, NeededBy: h.NeededBy}
		if h.Reachable {
			r.Level = max(1, nodes[h.ID].Info.Level)
		}
		out.Nodes = append(out.Nodes, r)
	}
	return out, nil
}

// ReserveTermination implements Service.
func (n *Node) ReserveTermination(ctx context.Context, node string, d time.Duration) (obstacles []string, err error) {
	if d < time.Second || d > service.ReservationMax {
		return nil, engine.ErrInvalid.Because("a reservation of %s: expected 1s to %s", d, service.ReservationMax)
	}
	ctx, cancel := router.WithDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	before, err := n.catalogue.ViewForReservation(ctx)
	if err != nil {
		return nil, err
	}
	id, known := before.NodeNamed(node)
	if !known {
		return []string{termination.Unlisted(node)}, nil
	}
	h, err := n.ClusterHealth(ctx)
	if err != nil {
		return nil, err
	}
	if obstacles := termination.Obstacles(h, string(id)); len(obstacles) > 0 {
		return obstacles, nil
	}
	now := n.cfg.Now()
	until := now.Add(max(d, before.State.ReservedFor(id, now))) // an earlier caller may rely on a longer time
	switch _, err := n.catalogue.Change(ctx, before.State.Reserve(identity.NewUUID(), id, until)); {
	case errors.Is(err, engine.ErrConflict):
		return []string{"another termination was approved at the same time"}, nil
	case err != nil:
		return nil, n.router.ClientError(err)
	}
	n.awaitCatalogueElsewhere(ctx) // for those who ask without a reservation
	if !n.cfg.Now().Before(until) {
		return []string{"the reservation has ended while it was being stored: ask for a longer one"}, nil
	}
	return nil, nil
}

// ReleaseTermination implements Service.
func (n *Node) ReleaseTermination(ctx context.Context, node string) error {
	ctx, cancel := router.WithDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	v, err := n.catalogue.ViewForReservation(ctx)
	if err != nil {
		return err
	}
	id, known := v.NodeNamed(node)
	if !known {
		return engine.ErrNoSuchNode.Because("no such node: %q; see 'diarchy members'", node)
	}
	if v.State.Reservation.Node != id {
		return nil
	}
	if _, err := n.catalogue.Change(ctx, v.State.Reserve(identity.NewUUID(), "", time.UnixMilli(0))); err != nil {
		return n.router.ClientError(err)
	}
	n.awaitCatalogueElsewhere(ctx)
	return nil
}
