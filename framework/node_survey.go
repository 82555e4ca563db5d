package framework

import (
	"context"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// survey is the part of a node that collects reports from all nodes, this one included.
// node_health.go judges them.
type survey struct {
	nodeEnv
	identity *identity
	views    *views
	others   *others
	replicas *replicaSet
	files    fileCount
}

// self describes this node.
func (sv *survey) self() service.NodeInfo {
	info := service.NodeInfo{
		ID: sv.cfg.ID, Name: sv.cfg.Name, Status: "alive", PeerAddr: sv.cfg.PeerAddr, ClientAddr: sv.cfg.ClientAddr,
		GossipAddr: sv.cfg.GossipAddr, Version: sv.cfg.Version, Self: true, Cluster: sv.identity.cluster(), Groups: []string{},
		Level: level.Max, DataLevel: sv.identity.level(), ManualUpgrade: sv.cfg.ManualUpgrade,
	}
	replicas := sv.replicas.all()
	info.Files = sv.files.get(sv.cfg.OpenFiles, replicas)
	for name := range replicas.byName {
		info.Groups = append(info.Groups, name)
	}
	slices.Sort(info.Groups)
	if sv.cfg.Secrets != nil {
		info.Secrets = sv.cfg.Secrets()
	}
	return info
}

func (sv *survey) statusOf(ctx context.Context, info *service.GroupInfo) service.GroupStatus {
	asked := slices.Clone(info.Placed)
	for _, m := range sv.replicas.membership(info.ID).Members {
		asked = append(asked, m.ID)
	}
	reports := sv.askAll(ctx, info.ID, service.SortedIDs(asked))
	gs := service.GroupStatus{GroupInfo: *info, Problems: []string{}}
	from := bestReport(reports)
	gs.Term, gs.Leader, gs.Membership = from.Status.Term, from.Status.Leader, from.Membership
	// The leader may have a member that neither the catalogue nor this node's replica
	// knows.
	for _, m := range gs.Membership.Members {
		if !slices.Contains(asked, m.ID) {
			for id, rep := range sv.askAll(ctx, info.ID, []engine.NodeID{m.ID}) {
				reports[id] = rep
			}
			asked = append(asked, m.ID)
		}
	}
	v := sv.views.get()
	for _, id := range service.SortedIDs(asked) {
		gs.Replicas = append(gs.Replicas, v.replicaStatus(id, reports, from))
	}
	gs.Problems = append(v.problems(&gs), v.findings(from, reports)...)
	return gs
}

// askAll asks nodes for their replicas of one group, in parallel, and includes this
// node's replica if the node is listed. Nodes that do not answer in time are missing from
// the result.
func (sv *survey) askAll(ctx context.Context, group engine.UUID, nodes []engine.NodeID) map[engine.NodeID]replicaReport {
	return sv.askUntil(ctx, group, nodes, func(map[engine.NodeID]replicaReport) bool { return false })
}

// askUntil works like askAll, but returns as soon as the given function returns true for
// the answers received so far.
func (sv *survey) askUntil(ctx context.Context, group engine.UUID, nodes []engine.NodeID, enough func(map[engine.NodeID]replicaReport) bool) map[engine.NodeID]replicaReport {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out := map[engine.NodeID]replicaReport{}
	answers := make(chan func(), len(nodes))
	asked := 0
	for _, id := range nodes {
		if id == sv.cfg.ID {
			if r := sv.replicas.get(group); r != nil {
				out[id] = r.report()
			}
			continue
		}
		asked++
		go func() {
			ctx, cancel := context.WithTimeout(ctx, sv.others.answerWithin(id))
			defer cancel()
			reports, err := sv.others.askStatus(ctx, id, []engine.UUID{group})
			answers <- func() {
				if rep, ok := reports[group]; err == nil && ok {
					out[id] = rep
				}
			}
		}()
	}
	for ; asked > 0 && !enough(out); asked-- {
		(<-answers)()
	}
	return out
}

// nodeAnswer is the status of a registered node and of its replicas.
type nodeAnswer struct {
	info    service.NodeInfo
	reached bool
	reports map[engine.UUID]replicaReport
}

// askNodes asks all registered nodes for their release, and for the status of their
// replicas in the groups that groupsOf returns.
func (sv *survey) askNodes(ctx context.Context, s *catalogue.State, groupsOf func(engine.NodeID) []engine.UUID) map[engine.NodeID]nodeAnswer {
	own := nodeAnswer{info: sv.self(), reached: true, reports: map[engine.UUID]replicaReport{}}
	for _, id := range groupsOf(sv.cfg.ID) {
		if r := sv.replicas.get(id); r != nil {
			own.reports[id] = r.report()
		}
	}
	out := map[engine.NodeID]nodeAnswer{sv.cfg.ID: own}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for i := range s.Nodes {
		id := s.Nodes[i].ID
		if id == sv.cfg.ID {
			continue
		}
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, sv.others.answerWithin(id))
			defer cancel()
			reports, err := sv.others.askStatus(ctx, id, groupsOf(id))
			mu.Lock()
			defer mu.Unlock()
			out[id] = nodeAnswer{sv.others.polled.node(id), err == nil, reports}
		})
	}
	wg.Wait()
	return out
}

func noGroups(engine.NodeID) []engine.UUID { return nil }
