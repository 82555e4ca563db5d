package placer

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

func TestChooseExpiry(t *testing.T) {
	at := func(number uint64) health.Answer {
		return health.Answer{Reached: true, Reports: map[engine.UUID]health.Report{{}: {Status: service.ReplicaStatus{Number: number}}}}
	}
	for name, c := range map[string]struct {
		overdue  engine.NodeID
		learners int
		answers  health.Survey
		want     bool
	}{
		"dead":                         {"a2", 2, nil, true},
		"with a replica":               {"a1", 2, nil, false},
		"missed only by gossip":        {"a2", 2, health.Survey{"a2": {Reached: true}}, false},
		"the standby is current":       {"s3", 2, health.Survey{"s1": at(9), "s2": at(10)}, true},
		"one learner is behind":        {"s3", 2, health.Survey{"s1": at(9), "s2": at(8)}, false},
		"one learner does not answer":  {"s3", 2, health.Survey{"s1": at(9)}, false},
		"the standby has no catalogue": {"s3", 0, nil, false},
	} {
		s := &catalogue.State{Number: 9, Level: level.NodeExpiry, Nodes: []catalogue.Node{{ID: "a1"}, {ID: "a2"}}, Groups: make([]catalogue.Group, 1)}
		for _, id := range []engine.NodeID{"s1", "s2", "s3"} {
			s.Nodes = append(s.Nodes, catalogue.Node{ID: id, Zone: "s", Site: catalogue.Standby})
		}
		s.Groups[0].Placed = []engine.NodeID{"a1", "s1", "s2"}[:1+c.learners]
		if _, got := chooseExpiry(s, &s.Groups[0], []engine.NodeID{c.overdue}, c.answers); got != c.want {
			t.Errorf("%s: it expires: %t", name, got)
		}
	}
}
