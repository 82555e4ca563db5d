package framework

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/internal/others"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/termination"
	"golang.org/x/sync/singleflight"
)

var _ service.Health = (*Node)(nil)

// ClusterHealth implements service.Health.
func (n *Node) ClusterHealth(ctx context.Context) (service.ClusterHealth, error) {
	v := n.views.Get()
	s := v.State
	if s.Cluster == (engine.UUID{}) {
		return service.ClusterHealth{}, errNotFormed
	}
	began := n.cfg.Now() // a server may answer the survey, and then be terminated in the last moment of its reservation
	answers := n.survey.askAbout(ctx, s, s.AllGroups())
	h := health.Cluster(s, answers)
	for i := range h.Nodes {
		h.Nodes[i].ReservedFor = s.ReservedFor(h.Nodes[i].ID, began)
	}
	h.Problems = append(h.Problems, n.placer.Explain(v, answers)...)
	return health.WithRivals(h, n.rollCall.Rivals()), nil
}

// Unready implements service.Health.
func (n *Node) Unready(ctx context.Context, q service.Question) []string {
	if q != service.ForTermination {
		return n.readiness.unready(ctx, q)
	}
	for asked := time.Now(); ; {
		verdict, inTime := n.readiness.termination.join(ctx, n.ctx, n.judgeTermination)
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

func (n *Node) judgeTermination() terminationVerdict {
	began := time.Now()
	if n.views.Get().Formed() && !n.catalogue.renew(n.ctx) {
		return terminationVerdict{began, []string{"group system: no leader has confirmed the list of groups"}}
	}
	h, err := n.ClusterHealth(n.ctx)
	if err != nil {
		return terminationVerdict{began, []string{err.Error()}}
	}
	return terminationVerdict{began, termination.Obstacles(h, string(n.cfg.ID))}
}

// readiness is the part of a node that answers probes.
type readiness struct {
	nodeEnv
	replicas     *replicaSet
	survey       *survey
	registration *registration

	started time.Time
	wasBack atomic.Bool // the node's replicas have once held up no restart
	reach   sharedSurvey[bool]
	holds   sharedSurvey[restartHolds]

	termination sharedSurvey[terminationVerdict]
}

// sharedSurvey lets probes share one survey, with a pause between two, because probes need no token.
type sharedSurvey[T any] struct {
	flight singleflight.Group
	ended  time.Time // accessed only by the function that is passed to "flight"
}

const surveyEvery = 100 * time.Millisecond

// join returns the result of the survey that is under way, or of the next. If ctx ends first, the result is zero.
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

func (rd *readiness) reachesLeader(ctx context.Context) bool {
	found, _ := rd.reach.join(ctx, rd.ctx, rd.survey.findsAnyLeader)
	return found
}

func (rd *readiness) unready(ctx context.Context, q service.Question) (why []string) {
	v := rd.views.Get()
	switch self := v.Nodes[rd.cfg.ID]; {
	case rd.identity.cluster() == (engine.UUID{}):
		return []string{"the cluster has not formed yet"}
	case self == nil || self.Former != "":
		why = []string{rd.registration.whyNot()}
	}
	led, all := 0, 0
	for _, g := range v.State.GroupsOn(rd.cfg.ID) {
		if q != service.ForClients && rd.replicas.get(g.ID) == nil {
			why = append(why, fmt.Sprintf("group %s: the replica is starting", g.Name))
		}
	}
	for name, r := range rd.replicas.all().byName {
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
	case all == 0 && !rd.reachesLeader(ctx):
		return []string{"this node has no replica, and reaches no node that knows a leader"}
	case q == service.ForClients, q == service.ForAll && rd.wasBack.Load():
		return nil
	}
	holds, inTime := rd.holds.join(ctx, rd.ctx, rd.notBack)
	if !inTime {
		return []string{"the leaders of this node's groups have not answered in time"}
	}
	if q == service.ForAll { // a script may wait for this answer before it replaces the lost voters
		holds.votes = nil
	}
	return slices.Concat(holds.replicas, holds.votes)
}

// restartHolds has the reasons of health.HoldsRestart and of health.LacksVote.
type restartHolds struct{ replicas, votes []string }

// notBack returns what a rolling restart must wait for. It asks the groups' leaders, and all
// members of a group without one.
func (rd *readiness) notBack() (why restartHolds) {
	s, ask := rd.views.Get().State, map[engine.NodeID][]engine.UUID{}
	var groups []*catalogue.Group
	for _, g := range s.AllGroups() {
		if !slices.Contains(g.Placed, rd.cfg.ID) && len(health.Predecessors(s, g, rd.cfg.ID)) == 0 {
			continue
		}
		groups = append(groups, g)
		nodes := slices.DeleteFunc(slices.Clone(g.Placed), func(id engine.NodeID) bool { return s.Successor(id) != "" })
		if r := rd.replicas.get(g.ID); r != nil {
			if leader := r.Report().Status.Leader; leader != "" {
				nodes = service.SortedIDs([]engine.NodeID{rd.cfg.ID, leader})
			}
		}
		for _, id := range nodes {
			ask[id] = append(ask[id], g.ID)
		}
	}
	answers := rd.survey.askEach(rd.ctx, ask)
	for _, g := range groups {
		status := health.Group(s, g, answers.On(g.ID))
		if text := health.HoldsRestart(&status, rd.cfg.ID, time.Since(rd.started)); text != "" && slices.Contains(g.Placed, rd.cfg.ID) {
			why.replicas = append(why.replicas, fmt.Sprintf("group %s: %s", g.Name, text))
		} else if text := health.LacksVote(s, g, &status, rd.cfg.ID); text != "" {
			why.votes = append(why.votes, fmt.Sprintf("group %s: %s", g.Name, text))
		}
	}
	if len(why.replicas) == 0 {
		rd.wasBack.Store(true)
	}
	return why
}

// reachGroupsMax is how many of its replicas each node is asked about.
const reachGroupsMax = 16

// findsAnyLeader tells whether a node without replicas can pass requests on. No leader sends such a node
// anything, so it asks the nodes about some of their replicas, until one of these knows a leader. The members
// of the system group come first, so that probes do not keep a connection to every node.
func (sv *survey) findsAnyLeader() bool {
	ask := map[engine.NodeID][]engine.UUID{}
	var first []engine.NodeID
	for _, g := range sv.views.Get().State.AllGroups() {
		if g.System {
			first = g.Placed
		}
		for _, id := range g.Placed {
			if g.System || len(ask[id]) < reachGroupsMax {
				ask[id] = append(ask[id], g.ID)
			}
		}
	}
	ctx, cancel := context.WithCancel(sv.ctx)
	defer cancel()
	var found atomic.Bool
	var wg sync.WaitGroup
	for id, groups := range ask {
		wg.Go(func() {
			if !slices.Contains(first, id) && !notify.Sleep(ctx, others.AskNextAfter) {
				return
			}
			for _, r := range sv.askOne(ctx, id, groups).Reports {
				if r.Status.Leader != "" {
					found.Store(true)
					cancel()
				}
			}
		})
	}
	wg.Wait()
	return found.Load()
}
