package framework

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

var _ service.Releases = (*Node)(nil)

// ReleaseStatus implements service.Releases.
func (n *Node) ReleaseStatus(ctx context.Context) (service.ReleaseStatus, error) {
	n.catalogue.renew(ctx)
	s := n.views.get().state
	if s.Cluster == (engine.UUID{}) {
		return service.ReleaseStatus{}, engine.ErrNoQuorum.Because("this node does not know the cluster's nodes yet")
	}
	nodes := n.survey.askNodes(ctx, s, func(id engine.NodeID) (groups []engine.UUID) {
		for _, g := range s.GroupsOn(id) {
			groups = append(groups, g.ID)
		}
		return groups
	})
	out := service.ReleaseStatus{Level: s.FeatureLevel(), Newest: level.Max, Held: []string{}, Behind: []string{}}
	if out.Level < out.Newest {
		_, _, held := nextLevel(s, nodes, false)
		out.Held = append(out.Held, held...)
		for _, c := range s.Nodes { // an interrupted attempt to raise the level may have left a higher level in a node's data
			if a := nodes[c.ID]; a.reached && a.info.DataLevel > out.Level {
				out.Held = append(out.Held, fmt.Sprintf("node %s cannot go back any more: its data is ready for level %d", c.Name, a.info.DataLevel))
			}
		}
	}
	needed := map[engine.NodeID][]string{}
	for i := range s.Groups {
		g := &s.Groups[i]
		reports := reportsOf(g.ID, nodes)
		if max(1, bestReport(reports).Status.Level) < out.Level {
			out.Behind = append(out.Behind, g.Name)
		}
		for _, id := range n.views.get().neededBy(g, reports) {
			needed[id] = append(needed[id], g.Name)
		}
	}
	for _, c := range s.Nodes {
		a := nodes[c.ID]
		r := service.NodeRelease{ID: c.ID, Name: c.Name, Version: c.Version, Reachable: a.reached, NeededBy: []string{}}
		if a.reached {
			r.Version, r.Level, r.NeededBy = a.info.Version, max(1, a.info.Level), append(r.NeededBy, needed[c.ID]...)
		}
		out.Nodes = append(out.Nodes, r)
	}
	slices.SortFunc(out.Nodes, func(a, b service.NodeRelease) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

// reportsOf returns the nodes' reports on their replicas of one group.
func reportsOf(id engine.UUID, nodes map[engine.NodeID]nodeAnswer) map[engine.NodeID]replicaReport {
	out := map[engine.NodeID]replicaReport{}
	for node, a := range nodes {
		if rep, ok := a.reports[id]; ok {
			out[node] = rep
		}
	}
	return out
}
