package monitor

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/protocol/termination"
	"golang.org/x/sync/singleflight"
)

// Unready serves a readiness probe. It returns the reasons why the node is not ready.
func (m *Monitor) Unready(ctx context.Context, q service.Question) []string {
	if q != service.ForTermination {
		reasons := m.unready(ctx, q)
		if len(reasons) > 0 { // a refused node may be the cause, but a node that works without it is ready
			reasons = slices.Concat(m.cfg.Survey.Outdated(), reasons)
		}
		return reasons
	}
	for asked := time.Now(); ; {
		verdict, inTime := m.termination.join(ctx, m.cfg.Running, m.checkTermination)
		if !inTime {
			return []string{"the other nodes have not answered in time"}
		}
		// A survey that began before the question may have counted on the server that the caller has just terminated.
		if len(verdict.obstacles) > 0 || !verdict.began.Before(asked) {
			return verdict.obstacles
		}
	}
}

type terminationVerdict struct {
	began     time.Time
	obstacles []string
}

func (m *Monitor) checkTermination() terminationVerdict {
	began := time.Now()
	if m.cfg.Views.Get().Formed() && !m.cfg.Catalogue.Renew(m.cfg.Running) {
		return terminationVerdict{began, []string{"group system: no leader has confirmed the list of groups"}}
	}
	h, err := m.ClusterHealth(m.cfg.Running)
	if err != nil {
		return terminationVerdict{began, []string{err.Error()}}
	}
	return terminationVerdict{began, termination.Obstacles(h, string(m.cfg.ID))}
}

// sharedSurvey lets probes share one survey, with a pause between two, because probes need no token.
type sharedSurvey[T any] struct {
	flight singleflight.Group
	ended  time.Time // accessed only by the function that is passed to "flight"
}

const surveyEvery = 100 * time.Millisecond

// join returns the result of the survey that is in progress, or of the next. If ctx ends first, the result is zero.
func (s *sharedSurvey[T]) join(ctx, node context.Context, survey func() T) (result T, inTime bool) {
	select {
	case r := <-s.flight.DoChan("", func() (any, error) {
		notify.Sleep(node, surveyEvery-time.Since(s.ended))
		defer func() { s.ended = time.Now() }()
		return survey(), nil
	}):
		return r.Val.(T), true
	case <-ctx.Done():
		return result, false
	}
}

func (m *Monitor) reachesLeader(ctx context.Context) bool {
	found, _ := m.reach.join(ctx, m.cfg.Running, m.cfg.Survey.FindsAnyLeader)
	return found
}

func (m *Monitor) unready(ctx context.Context, q service.Question) (why []string) {
	v := m.cfg.Views.Get()
	switch self := v.Nodes[m.cfg.ID]; {
	case m.cfg.Identity.Cluster() == (engine.UUID{}):
		return []string{"the cluster has not formed yet"}
	case self == nil || self.Former != "":
		why = []string{m.cfg.Registration.WhyNot()}
	}
	led, all := 0, 0
	for _, g := range v.State.GroupsOn(m.cfg.ID) {
		if q != service.ForClients && m.cfg.Replicas.Get(g.ID) == nil {
			why = append(why, fmt.Sprintf("group %s: the replica is starting", g.Name))
		}
	}
	for name, r := range m.cfg.Replicas.All().ByName {
		s := r.Report().Status
		if all++; s.Leader != "" {
			led++
		}
		if q == service.ForAll {
			for _, text := range health.Unready(&s) {
				why = append(why, fmt.Sprintf("group %s: %s", name, text))
			}
		}
	}
	slices.Sort(why)
	switch {
	case len(why) > 0:
		return why
	case all > 0 && led == 0:
		return []string{"none of this node's replicas knows a leader"}
	case all == 0 && !m.reachesLeader(ctx):
		return []string{"this node has no replica, and reaches no node that knows a leader"}
	case q == service.ForClients, q == service.ForAll && m.wasBack.Load():
		return nil
	}
	holds, inTime := m.holds.join(ctx, m.cfg.Running, m.restartBlockers)
	if !inTime {
		return []string{"the leaders of this node's groups have not answered in time"}
	}
	if q == service.ForAll { // a script may wait for this response before it replaces the lost voters
		holds.votes = nil
	}
	return slices.Concat(holds.replicas, holds.votes)
}

// blockers has the reasons of health.HoldsRestart and of health.LacksVote.
type blockers struct{ replicas, votes []string }

// restartBlockers returns what a rolling restart must wait for. It asks the groups' leaders, and all
// members of a group without one.
func (m *Monitor) restartBlockers() (why blockers) {
	s, ask := m.cfg.Views.Get().State, map[engine.NodeID][]engine.UUID{}
	var groups []*catalogue.Group
	for _, g := range s.AllGroups() {
		if !slices.Contains(g.Placed, m.cfg.ID) && len(health.Predecessors(s, g, m.cfg.ID)) == 0 {
			continue
		}
		groups = append(groups, g)
		nodes := slices.DeleteFunc(slices.Clone(g.Placed), func(id engine.NodeID) bool { return s.Successor(id) != "" })
		if r := m.cfg.Replicas.Get(g.ID); r != nil {
			if leader := r.Report().Status.Leader; leader != "" {
				nodes = service.SortedIDs([]engine.NodeID{m.cfg.ID, leader})
			}
		}
		for _, id := range nodes {
			ask[id] = append(ask[id], g.ID)
		}
	}
	answers := m.cfg.Survey.AskNodes(m.cfg.Running, ask)
	for _, g := range groups {
		status := health.Group(s, g, answers.On(g.ID))
		if text := health.HoldsRestart(&status, m.cfg.ID, time.Since(m.started)); text != "" && slices.Contains(g.Placed, m.cfg.ID) {
			why.replicas = append(why.replicas, fmt.Sprintf("group %s: %s", g.Name, text))
		} else if text := health.LacksVote(s, g, &status, m.cfg.ID); text != "" {
			why.votes = append(why.votes, fmt.Sprintf("group %s: %s", g.Name, text))
		}
	}
	if len(why.replicas) == 0 {
		m.wasBack.Store(true)
	}
	return why
}
