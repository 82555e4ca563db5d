package framework

import (
	"context"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/internal/links"
	"github.com/diarchy/diarchy/framework/internal/probation"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
)

// This file connects two packages to the node: links, which gives leaderships up if the node's links are narrow, and
// probation, which keeps them from nodes that keep failing.

// watchNetwork returns the two. They use the replicas only once they run.
func watchNetwork(env nodeEnv, replicas *replicaSet) (*probation.Watch, *links.Monitor) {
	outages := probation.New(probation.Config{
		ID: env.cfg.ID, Tick: env.cfg.Tick, Now: env.cfg.Now, Views: env.views, Gossip: env.gossip, Led: replicas.leaders,
	})
	env.others.Learn = outages.Learn
	return outages, links.New(links.Config{
		ID: env.cfg.ID, Views: env.views, Others: env.others, Log: env.log,
		Led: replicas.leaders, GiveWay: replicas.giveWay, Note: outages.NoteOwn,
	})
}

// auditedStreams are Streams that give up dead connections, as those of package streamnet do.
type auditedStreams interface {
	DyingLinks() []engine.NodeID
}

// leaders returns the replicas that lead their groups, with or without those that are quiet.
func (rs *replicaSet) leaders(quietToo bool) map[engine.UUID]*replica.Group {
	led := map[engine.UUID]*replica.Group{}
	for id, r := range rs.all().byID {
		if g := r.live.Load(); g != nil && (quietToo || !g.Quiet()) && leads(g) {
			led[id] = g
		}
	}
	return led
}

// giveWay is links.Config.GiveWay. Of the successors that may take over, it prefers one that may also keep the leadership.
func (rs *replicaSet) giveWay(ctx context.Context, group engine.UUID, successors []engine.NodeID) {
	r, live, v := rs.get(group), rs.live(group), rs.views.Get()
	if r == nil || !leads(live) || v.ByID[group] == nil {
		return
	}
	if live.Quiet() { // the status of its replicas is seconds old
		live.AskPeers(ctx)
	}
	status := health.Group(v.State, v.ByID[group], r.knownReports())
	able := slices.DeleteFunc(slices.Clone(successors), func(id engine.NodeID) bool {
		short := len(rs.others.Heard.Node(id).Short) > 0 // it would hand the leadership back
		return short || !health.MayTakeOver(health.Of(&status, id).Condition, health.Of(&status, rs.cfg.ID).Condition)
	})
	if len(able) > 0 {
		live.HandOver(ctx, able[max(0, slices.IndexFunc(able, r.mayLead))], "its node has a narrow link")
	}
}

// Probe implements peerpb.PeerServer.
func (s *peerService) Probe(context.Context, *peerpb.Padding) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, nil
}

// Measure implements peerpb.PeerServer.
func (s *peerService) Measure(ctx context.Context, q *peerpb.MeasureRequest) (*peerpb.MeasureReply, error) {
	ctx, end := s.whileWaiting(ctx)
	defer end()
	reply, err := s.links.Answer(ctx, q)
	return reply, peer.WireStatus(err)
}

// collectNetwork describes this node's links, and what it knows of the other nodes' outages.
func (m *nodeMetrics) collectNetwork(send func(series, float64, ...string)) {
	narrow, names := m.links.Narrow(), map[string]bool{}
	for id, n := range m.views.Get().Nodes {
		if n.Former != "" || names[n.Name] { // two series with the same labels would make the whole page of metrics fail
			continue
		}
		names[n.Name] = true
		send(m.onProbation, m.probation.Left(id).Seconds(), n.Name)
		if id != m.cfg.ID {
			send(m.narrowLink, oneIf(narrow != nil && narrow.To[id] > 0), n.Name)
			send(m.gossipBlocked, oneIf(m.gossip.Gone(id) && m.probation.Hears(id)), n.Name)
		}
	}
}
