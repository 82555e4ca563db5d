package framework

import (
	"context"
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

var _ service.Releases = (*Node)(nil)

// ReleaseStatus implements service.Releases.
func (n *Node) ReleaseStatus(ctx context.Context) (service.ReleaseStatus, error) {
	n.catalogue.renew(ctx)
	s := n.views.Get().State
	if s.Cluster == (engine.UUID{}) {
		return service.ReleaseStatus{}, engine.ErrNoQuorum.Because("this node does not know the cluster's nodes yet")
	}
	nodes := n.survey.askAbout(ctx, s, s.AllGroups())
	out := service.ReleaseStatus{Level: s.FeatureLevel(), Newest: level.Max, Held: []string{}, Behind: []string{}}
	if out.Level < out.Newest {
		_, _, held := nextLevel(s, nodes, false)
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
