package placer

import (
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/resources"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// A fitness says how well a node suits a replica. Lower is better.
type fitness int

const (
	fit      fitness = iota
	doubtful         // it gets no optional move, and is a last resort for a repair or a drain
	full             // it takes no replica for now, which is no reason to shrink a group
	unable           // it cannot run or hold the group
)

// A verdict has a reason unless the node is fit.
type verdict struct {
	fitness
	why error
}

// A target is what is known of a node. The Info of one that was not reached is its last report, or zero.
type target struct {
	id engine.NodeID
	health.Answer
	incoming size // of the replicas that are moving there
}

func targetOf(s *catalogue.State, id engine.NodeID, a health.Answer) target {
	a.Info = resources.WithPlaced(a.Info, s)
	return target{id: id, Answer: a}
}

// A size is the room that a replica needs: at least, and with a margin. Either is zero if it is not known.
type size struct{ least, ample resources.Need }

// judge says whether a node can take a replica of a group. If it has one already, the question is whether that can vote.
func judge(s *catalogue.State, t target, g service.GroupSpec, need size, has *service.ReplicaStatus) verdict {
	name, info := s.NameOf(t.id), t.Info
	is := func(f fitness, format string, args ...any) verdict {
		return verdict{f, engine.ErrConflict.Because(format, args...)}
	}
	if why := CannotRun(s, t.id, info, g); why != "" {
		return is(unable, "%s", why)
	}
	if has != nil {
		if need = (size{}); isBroken(has) {
			return is(unable, "%s", health.Describe(has))
		}
	}
	if why := need.least.Exceeds(info); why != "" {
		return is(unable, "%s", why)
	}
	if err := resources.ForReplica(info, g); err != nil {
		return verdict{full, err}
	}
	if need.least.Exceeds(t.incoming.least.TakenFrom(info)) != "" {
		return verdict{full, engine.ErrChangeInProgress.Because("node %s needs its free space for the replicas that are moving there", name)}
	}
	switch tight := need.ample.Unmet(t.incoming.ample.TakenFrom(info)); {
	case !t.Reached:
		return is(doubtful, "node %s does not answer", name)
	case info.Disk.Hangs > 0:
		return is(doubtful, "the disk of node %s hangs", name)
	case len(info.Short) > 0:
		return is(doubtful, "%s", health.DescribeShortage(name, info.Short[0]))
	case tight != "":
		return is(doubtful, "%s", tight)
	}
	return verdict{}
}

// isBroken reports whether a replica has shown that its node cannot run it.
func isBroken(r *service.ReplicaStatus) bool {
	m := &r.Machine
	return r.Condition == service.Stopped || m.State == "down" || m.State == "halted" || m.State == "starting" && m.Err != ""
}

// CannotRun says why a node cannot run a group's engine or state machine, or returns "".
func CannotRun(s *catalogue.State, id engine.NodeID, reported service.NodeInfo, g service.GroupSpec) string {
	if what := s.Lacks(id, reported, g); what != "" {
		return fmt.Sprintf("node %s has no %s", s.NameOf(id), what)
	}
	if !service.IsDeployed(g.Machine) || reported.ID == "" {
		return ""
	}
	if reported.Deploy == nil {
		return fmt.Sprintf("node %s takes no deployed programs, because its configuration lacks deploy.signers_file", s.NameOf(id))
	}
	runs := func(system string) bool { return system == programs.AnySystem || system == reported.Deploy.System }
	if p := s.Program(g.Name, g.Machine); p != nil && len(p.Systems) > 0 && !slices.ContainsFunc(p.Systems, runs) {
		return fmt.Sprintf("node %s needs a build for %s", s.NameOf(id), reported.Deploy.System)
	}
	return ""
}

// CheckTarget returns an error if a move must not start a replica on a node. It leaves the group's size to whoever chose the node.
func CheckTarget(s *catalogue.State, id engine.NodeID, a health.Answer, g *catalogue.Group) error {
	switch v := judge(s, targetOf(s, id, a), g.GroupSpec, size{}, nil); {
	case v.fitness == unable:
		return engine.ErrConflict.Because("group %q gets no new replica there, and nothing was changed: %s; "+
			"choose another node, or give this one what it lacks", g.Name, v.why)
	case v.fitness == full && !slices.Contains(g.Placed, id):
		return v.why
	}
	return nil
}

// ForNewGroup returns the nodes that can take a replica of a new group: among those that it names, or else among the
// candidates. It returns an error if the group cannot do without one of the others: ErrUnsupported if too few can run it.
func ForNewGroup(s *catalogue.State, candidates []engine.NodeID, answers health.Survey, g service.GroupSpec) ([]engine.NodeID, error) {
	if len(g.Nodes) > 0 {
		candidates = g.Nodes
	}
	var takers []engine.NodeID
	var cannot []string
	var noRoom error
	for _, id := range candidates {
		switch v := judge(s, targetOf(s, id, answers[id]), g, size{}, nil); v.fitness {
		case unable:
			cannot = append(cannot, v.why.Error())
		case full:
			noRoom = v.why
		default:
			takers = append(takers, id)
		}
	}
	switch able := len(candidates) - len(cannot); {
	case able < g.Replicas && len(cannot) > 0:
		return nil, engine.ErrUnsupported.Because("group %q asks for %d replicas, and %d of the nodes can run it: %s; "+
			"start more nodes with a program that has it, or ask for fewer replicas", g.Name, g.Replicas, able, someOf(cannot))
	case able >= g.Replicas && len(takers) < g.Replicas:
		return nil, noRoom
	}
	return takers, nil
}

// someOf joins the first few of some reasons.
func someOf(reasons []string) string {
	const named = 5
	if reasons = slices.Sorted(slices.Values(reasons)); len(reasons) > named {
		reasons = append(reasons[:named], "and so on")
	}
	return strings.Join(reasons, ", ")
}
