package framework

import (
	"context"
	"slices"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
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
	return n.identity.adopt(ctx, cluster, nodes[:min(len(nodes), n.cfg.SystemReplicas)], n.gossip.LevelOfFounders(nodes))
}

// Join makes this node part of an existing cluster. The node registers itself as soon as
// it reaches another node of the cluster (see AwaitRegistered).
func (n *Node) Join(ctx context.Context, cluster engine.UUID) error {
	if cluster == (engine.UUID{}) {
		return engine.ErrInvalid.Because("the id of the cluster to join is missing")
	}
	return n.identity.adopt(ctx, cluster, nil, 0) // the feature level comes with the catalogue
}

// AwaitRegistered waits until the catalogue has this node. It returns an error when ctx
// ends first, or when the catalogue refuses the node because another node has the same
// name.
func (n *Node) AwaitRegistered(ctx context.Context) error { return n.registration.await(ctx) }
