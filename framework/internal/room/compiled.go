package room

import (
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/service"
)

// This file keeps new replicas from nodes whose programs cannot run them. The rule is catalogue.State.Lacks.

// CannotRun says why a node cannot run a replica of a group, or returns "".
func CannotRun(s *catalogue.State, id engine.NodeID, reported service.NodeInfo, g service.GroupSpec) string {
	if what := s.Lacks(id, reported, g); what != "" {
		return fmt.Sprintf("node %s has no %s", s.NameOf(id), what)
	}
	return ""
}

// Able returns those of some nodes that can run a replica of a group, and why the others cannot.
func Able(s *catalogue.State, ids []engine.NodeID, reports health.Survey, g service.GroupSpec) (able []engine.NodeID, refusals []string) {
	for _, id := range ids {
		if why := CannotRun(s, id, reports[id].Info, g); why != "" {
			refusals = append(refusals, why)
		} else {
			able = append(able, id)
		}
	}
	slices.Sort(refusals)
	return able, refusals
}

// AbleForNew returns the nodes that can run a replica of a new group: among those that it names, or else among the
// candidates. It returns ErrUnsupported if the group cannot do without one of the others.
func AbleForNew(s *catalogue.State, candidates []engine.NodeID, reports health.Survey, g service.GroupSpec) ([]engine.NodeID, error) {
	if len(g.Nodes) > 0 {
		candidates = g.Nodes
	}
	able, refusals := Able(s, candidates, reports, g)
	if len(refusals) == 0 || len(able) >= g.Replicas {
		return able, nil
	}
	const named = 5
	if len(refusals) > named {
		refusals = append(refusals[:named], "and so on")
	}
	return nil, engine.ErrUnsupported.Because("group %q asks for %d replicas, and %d of the nodes can run it: %s; "+
		"start more nodes with a program that has it, or ask for fewer replicas", g.Name, g.Replicas, len(able), strings.Join(refusals, ", "))
}
