package page

import (
	"slices"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
)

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
