package termination

import (
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
)

// healthy has voters on a1 to a3, the spare node a4, and learners on the standby's s1 and s2.
func healthy() service.ClusterHealth {
	h := service.ClusterHealth{Zones: []service.ZoneHealth{{Name: "a"}, {Name: "s", Site: "standby"}}}
	g := service.GroupSummary{Name: "g", Health: service.GroupHealth{Serves: true}}
	for _, name := range []string{"a1", "a2", "a3", "s1", "s2"} {
		zone := name[:1]
		h.Nodes = append(h.Nodes, service.NodeHealth{Name: name, Zone: zone, Replicas: 1})
		suffrage := map[string]string{"a": "voter", "s": "learner"}[zone]
		g.Replicas = append(g.Replicas, service.ReplicaSummary{Name: name, Suffrage: suffrage, Condition: service.Fit})
	}
	h.Nodes, h.Groups = append(h.Nodes, service.NodeHealth{ID: "id-of-a4", Name: "a4", Zone: "a"}), []service.GroupSummary{g}
	return h
}

func TestObstacles(t *testing.T) {
	type health = service.ClusterHealth
	down := func(i int) func(*health) {
		return func(h *health) { h.Groups[0].Replicas[i].Condition = service.Unreachable }
	}
	problem := func(name string, s service.Severity) func(*health) {
		return func(h *health) { h.Groups[0].Health.Problems = []service.Problem{{Name: name, Severity: s}} }
	}
	for i, c := range []struct {
		node, want string
		change     func(*health)
	}{
		{"a1", "", nil},
		{"s1", "", nil},
		{"id-of-a4", "", nil},
		{"a1", "", down(4)},
		{"s2", "", down(4)},
		{"a1", "", problem("near-quota", service.Warning)},
		{"a9", "does not list", nil},
		{"a1", "a voter does not work: a2", down(1)},
		{"a4", "a voter does not work: a2", down(1)},
		{"s1", "the standby would lose its last copy", down(4)},
		{"a1", "a move is under way", problem("moving", service.Warning)},
		{"a1", "states-differ", problem("states-differ", service.Critical)},
		{"a1", "cluster-split", func(h *health) { h.Problems = []service.Problem{{Name: "cluster-split", Severity: service.Critical}} }},
		{"a1", "no leader", func(h *health) { h.Groups[0].Health.Serves = false }},
		{"a1", "switching", func(h *health) { h.Groups[0].Switching = true }},
		{"a1", "its quorum", func(h *health) { h.Nodes[0].NeededBy = []string{"g"} }},
		{"a1", "its last copy", func(h *health) { h.Groups[0].Replicas = h.Groups[0].Replicas[:1] }},
		{"a1", "being drained: a2", func(h *health) { h.Nodes[1].Draining = true }},
		{"s1", "a failover has lost", func(h *health) { h.Zones[1].Site = "out" }},
		{"a1", "and 5 more", func(h *health) { h.Groups = slices.Repeat([]service.GroupSummary{{}}, reasonsMax+5) }},
	} {
		h := healthy()
		if c.change != nil {
			c.change(&h)
		}
		if got := strings.Join(Obstacles(h, c.node), "; "); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("case %d, %s: got %q, want %q", i, c.node, got, c.want)
		}
	}
}
