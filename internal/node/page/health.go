package page

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
)

// healthOf asks a source for the cluster's health. If the source does not judge that, healthOf
// collects what the source says about each group and node.
func healthOf(ctx context.Context, src Source, nodes []service.NodeInfo) (h service.ClusterHealth, err error) {
	if s, ok := src.(interface {
		ClusterHealth(context.Context) (service.ClusterHealth, error)
	}); ok {
		if h, err := s.ClusterHealth(ctx); !errors.Is(err, engine.ErrUnsupported) {
			return h, err
		}
	}
	groups, err := src.Groups(ctx)
	if err != nil {
		return h, err
	}
	h.Groups = make([]service.GroupSummary, len(groups))
	inParallel(len(groups), func(i int) { h.Groups[i] = summaryOf(ctx, src, &groups[i]) })
	slices.SortFunc(h.Groups, func(a, b service.GroupSummary) int { return strings.Compare(a.Name, b.Name) })
	byText := map[string]int{}
	for i := range h.Groups {
		for _, p := range h.Groups[i].Health.Problems {
			at, known := byText[p.Text]
			if !known {
				at, byText[p.Text], p.Groups = len(h.Problems), len(h.Problems), nil
				h.Problems = append(h.Problems, p)
			}
			h.Problems[at].Groups = append(h.Problems[at].Groups, h.Groups[i].Name)
		}
	}
	for i := range nodes {
		if n := &nodes[i]; n.Status == "failed" || n.Status == "suspect" {
			h.Problems = append(h.Problems, service.Problem{Text: fmt.Sprintf("node %s does not answer gossip (status: %s)", n.Name, n.Status)})
		}
	}
	h.Well = len(h.Problems) == 0
	return h, nil
}

func summaryOf(ctx context.Context, src Source, g *service.GroupInfo) service.GroupSummary {
	s, err := src.GroupStatus(ctx, g.Name)
	if err != nil {
		s = service.GroupStatus{Problems: []string{"status not available: " + err.Error()}}
	}
	out := service.GroupSummary{ID: g.ID, Name: g.Name, Engine: g.Engine, Machine: g.Machine, Durability: g.Durability, Health: s.Health, Usage: health.UsageOf(&s)}
	out.Health.Problems = problemsOf(&s)
	for i := range s.Replicas {
		r := &s.Replicas[i]
		if out.Number = max(out.Number, r.Number); r.Node == s.Leader {
			out.Leader = r.Name
		}
	}
	return out
}

// problemsOf returns a group's problems, also if its source has only sentences for them.
func problemsOf(s *service.GroupStatus) (out []service.Problem) {
	if len(s.Health.Problems) > 0 {
		return s.Health.Problems
	}
	for _, text := range s.Problems {
		out = append(out, service.Problem{Text: text})
	}
	return out
}

// problemsOfNodes returns those of the cluster's problems that belong to no group, but to a node of this one.
func problemsOfNodes(s *service.GroupStatus, all []service.Problem) (out []service.Problem) {
	for _, p := range all {
		if len(p.Groups) == 0 && p.Node != "" && slices.ContainsFunc(s.Replicas, func(r service.ReplicaStatus) bool { return r.Name == p.Node }) {
			out = append(out, p)
		}
	}
	return out
}

func isForming(p service.Problem) bool { return p.Name == health.Forming }
