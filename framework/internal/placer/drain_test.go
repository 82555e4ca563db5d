package placer

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

func TestDrainKeepsTheLastCopyForARevert(t *testing.T) {
	s := &catalogue.State{Nodes: []catalogue.Node{{ID: "down"}, {ID: "leaving", Draining: true}, {ID: "n1"}, {ID: "n2"}}}
	for _, c := range []struct {
		holders, drained string
		isRefused        bool
	}{
		{"n1", "n1", true},
		{"n1 down", "n1", true},
		{"n1 leaving", "n1", true},
		{"n1 n2", "n1", false},
		{"n2", "n1", false},
		{"down", "down", false},       // its copy is lost already
		{"leaving", "leaving", false}, // a drain that has begun goes on
	} {
		status := new(service.GroupStatus)
		for _, n := range s.Nodes {
			r := service.ReplicaStatus{Node: n.ID, Reachable: n.ID != "down"}
			if slices.Contains(strings.Fields(c.holders), string(n.ID)) {
				r.Machine.Kept = &service.KeptStatus{File: "/kept"}
			}
			status.Replicas = append(status.Replicas, r)
		}
		err := checkKeepsReverts(s, []plan.Group{{Group: new(catalogue.Group), Status: status}}, engine.NodeID(c.drained))
		if errors.Is(err, engine.ErrConflict) != c.isRefused {
			t.Errorf("a drain of %s, with copies on %s: %v", c.drained, c.holders, err)
		}
	}
}
