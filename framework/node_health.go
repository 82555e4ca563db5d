package framework

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"golang.org/x/sync/singleflight"
)

var _ service.Health = (*Node)(nil)

// ClusterHealth implements service.Health.
func (n *Node) ClusterHealth(ctx context.Context) (service.ClusterHealth, error) {
	s := n.views.Get().State
	if s.Cluster == (engine.UUID{}) {
		return service.ClusterHealth{}, engine.ErrNoQuorum.Because("this node has not formed or joined a cluster yet")
	}
	return health.Cluster(s, n.survey.askAbout(ctx, s, s.AllGroups())), nil
}

// Unready implements service.Health.
func (n *Node) Unready(ctx context.Context, q service.Question) []string {
	return n.readiness.unready(ctx, q)
}

// readiness is the part of a node that answers probes.
type readiness struct {
	nodeEnv
	replicas     *replicaSet
	survey       *survey
	registration *registration
	reach        reach

	started time.Time
	wasBack atomic.Bool // the node's replicas have once held up no restart
	// Probes need no token, so they share one survey, and there is a pause between two.
	surveys  singleflight.Group
	surveyed time.Time // accessed only by the function that is passed to "surveys"
}

const surveyEvery = 100 * time.Millisecond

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
	case all == 0 && !rd.reach.hasLeader(ctx, rd.survey):
		return []string{"this node has no replica, and reaches no node that knows a leader"}
	case q == service.ForClients, q == service.ForAll && rd.wasBack.Load():
		return nil
	}
	select {
	case r := <-rd.surveys.DoChan("", func() (any, error) { return rd.notBack(), nil }):
		holds, _ := r.Val.(restartHolds)
		if q == service.ForAll { // a script may wait for this answer before it replaces the lost voters
			holds.votes = nil
		}
		return slices.Concat(holds.replicas, holds.votes)
	case <-ctx.Done():
		return []string{"the leaders of this node's groups have not answered in time"}
	}
}

// restartHolds has the reasons of health.HoldsRestart and of health.LacksVote.
type restartHolds struct{ replicas, votes []string }

// notBack returns what a rolling restart must wait for. It asks the groups' leaders, and all
// members of a group without one.
func (rd *readiness) notBack() (why restartHolds) {
	notify.Sleep(rd.ctx, surveyEvery-time.Since(rd.surveyed))
	defer func() { rd.surveyed = time.Now() }()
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
