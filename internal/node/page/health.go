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

func isUnready(h *service.GroupHealth) bool { return h.Voters > 0 && !h.Serves }

// isLeaderLost reports whether the status comes from a follower that has not yet noticed the loss of its leader.
func isLeaderLost(s *service.GroupStatus) bool {
	return isUnready(&s.Health) && slices.ContainsFunc(s.Replicas, func(r service.ReplicaStatus) bool { return r.Node == s.Leader && !r.Reachable })
}
