package framework

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/internal/others"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
)

// The cluster's feature level (package level) rises in two steps:
//
//  1. Every node stores the new level in node.json. From then on no older release starts
//     with the node's data.
//  2. The catalogue records the level. Only then do nodes write data in the formats of
//     that level.
//
// So data of a new level never reaches a node whose data directory an older release can
// still use. If the first step fails on one node, the other nodes keep their stored level
// and the cluster's level stays as it is.

// levels is the part of a node that raises the cluster's feature level.
type levels struct {
	nodeEnv
	replicas  *replicaSet
	survey    *survey
	catalogue *catalogueClient
}

// foundingTicks is how long a new cluster waits for a slow founder.
const foundingTicks = 30

// first returns the feature level for the catalogue of a new cluster; 0 means level
// 1. It retries for a while, because the other founders may not have joined the cluster
// yet, and a cluster that begins at level 1 begins without automatic moves.
func (lv *levels) first(ctx context.Context, founders []engine.NodeID) int {
	l := lv.identity.level()
	if l == 1 {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, max(lv.cfg.CallTimeout, foundingTicks*lv.cfg.Tick))
	defer cancel()
	for !lv.views.Get().Formed() { // otherwise another founder was quicker, and the result does not count
		err := lv.prepareNodes(ctx, founders, l)
		if err == nil {
			return l
		}
		if !notify.Sleep(ctx, lv.cfg.Tick/16) {
			lv.log.Warn("a founder does not answer, so the cluster begins at feature level 1: "+
				"run 'diarchy rebalance --auto on' when the level has risen", "err", err)
			break
		}
	}
	return 0 // follow will raise the level later
}

// levelPause is how many ticks pass between attempts to raise the cluster's feature level.
const levelPause = 5

// follow raises the cluster's feature level when all nodes have been upgraded. Only
// the node that leads the system group does so.
func (lv *levels) follow(ctx context.Context) {
	held := ""
	for ctx.Err() == nil {
		changed := lv.views.Changed()
		if s := lv.views.Get().State; s.FeatureLevel() == level.Max {
			select {
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		if lv.replicas.leadsSystem() {
			err := lv.raise(ctx, false)
			if err != nil && err.Error() != held {
				lv.log.Info("the cluster's feature level does not rise yet", "why", err)
			}
			if held = ""; err != nil {
				held = err.Error()
			}
		}
		notify.Sleep(ctx, levelPause*lv.cfg.Tick)
	}
}

// nextLevel returns the highest level at which all nodes can work. If the cluster cannot
// rise to a higher level, the result "held" has the reasons. A node that cannot be reached
// and has no replicas does not count: it has to register again when it returns.
func nextLevel(s *catalogue.State, nodes health.Survey, finish bool) (next int, ready []engine.NodeID, held []string) {
	next = level.Max
	for i := range s.Nodes {
		id, name := s.Nodes[i].ID, s.Nodes[i].Name
		node := nodes[id]
		can := max(1, node.Info.Level)
		switch {
		case node.Reached:
			ready = append(ready, id)
			next = min(next, can)
			if can <= s.FeatureLevel() {
				held = append(held, fmt.Sprintf("node %s runs a release that works up to level %d (%s): upgrade it", name, can, node.Info.Version))
			} else if node.Info.ManualUpgrade && !finish && node.Info.DataLevel <= s.FeatureLevel() {
				held = append(held, fmt.Sprintf("node %s is configured with manual_upgrade: run 'diarchy upgrade finish' when no node needs the earlier release any more", name))
			}
		case s.HasReplicas(id):
			held = append(held, fmt.Sprintf("node %s cannot be reached and has replicas: start it, or move them with 'diarchy group replace'", name))
		}
	}
	for _, id := range s.Unregistered() {
		held = append(held, fmt.Sprintf("node %s has replicas and has never joined the cluster: start it, or move them with 'diarchy group replace'", id))
	}
	if len(held) > 0 {
		next = s.FeatureLevel()
	}
	return next, ready, held
}

// raise raises the cluster to the highest feature level at which all nodes can work.
// If the parameter "finish" is true, it ignores the nodes' setting ManualUpgrade.
func (lv *levels) raise(ctx context.Context, finish bool) error {
	s := lv.views.Get().State
	if s.FeatureLevel() >= level.Max || s.Cluster == (engine.UUID{}) {
		return nil
	}
	next, ready, held := nextLevel(s, lv.survey.askAbout(ctx, s, nil), finish)
	if len(held) > 0 {
		return engine.ErrConflict.Because("%s", strings.Join(held, "; "))
	}
	if err := lv.prepareNodes(ctx, ready, next); err != nil {
		return err
	}
	_, err := lv.catalogue.propose(ctx, catalogue.Command{Op: catalogue.OpRaise, Level: next, Nodes: ready}, nil)
	if err == nil {
		lv.log.Info("the cluster has a new feature level", "level", next)
	}
	return err
}

// prepareNodes makes each of the nodes store the new level (the first step).
func (lv *levels) prepareNodes(ctx context.Context, nodes []engine.NodeID, to int) error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, id := range nodes {
		wg.Go(func() { errs[i] = lv.prepareNode(ctx, id, to) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (lv *levels) prepareNode(ctx context.Context, id engine.NodeID, to int) error {
	if id == lv.cfg.ID {
		return lv.identity.prepareLevel(to)
	}
	ctx, cancel := context.WithTimeout(ctx, lv.cfg.CallTimeout)
	defer cancel()
	_, err := others.Call(ctx, lv.others, id, (*peer.Peer).PrepareLevel, &peerpb.PrepareLevelRequest{Level: uint32(to)})
	return err
}

// PrepareLevel implements peerpb.PeerServer.
func (s *peerService) PrepareLevel(_ context.Context, q *peerpb.PrepareLevelRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, peer.WireStatus(s.identity.prepareLevel(int(q.Level)))
}

// FinishUpgrade implements service.Releases.
func (n *Node) FinishUpgrade(ctx context.Context) error {
	ctx, cancel := withDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	n.catalogue.renew(ctx)
	return n.router.clientError(n.levels.raise(ctx, true))
}

var _ service.Releases = (*Node)(nil)

// ReleaseStatus implements service.Releases.
func (n *Node) ReleaseStatus(ctx context.Context) (service.ReleaseStatus, error) {
	n.catalogue.renew(ctx)
	s := n.views.Get().State
	if s.Cluster == (engine.UUID{}) {
		return service.ReleaseStatus{}, engine.ErrNoQuorum.Because("this node does not know the cluster's nodes yet")
	}
	nodes := n.survey.askAbout(ctx, s, s.AllGroups())
	out := service.ReleaseStatus{Level: s.FeatureLevel(), Newest: level.Max, Held: []string{}, Behind: []string{}}
	if out.Level < out.Newest {
		_, _, held := nextLevel(s, nodes, false)
		out.Held = append(out.Held, held...)
		for _, c := range s.Nodes { // an interrupted attempt to raise the level may have left a higher level in a node's data
			if a := nodes[c.ID]; a.Reached && a.Info.DataLevel > out.Level {
				out.Held = append(out.Held, fmt.Sprintf("node %s cannot go back any more: its data is ready for level %d", c.Name, a.Info.DataLevel))
			}
		}
	}
	for i := range s.Groups {
		if g := &s.Groups[i]; max(1, nodes.On(g.ID).Best().Status.Level) < out.Level {
			out.Behind = append(out.Behind, g.Name)
		}
	}
	for _, h := range health.Cluster(s, nodes).Nodes {
		r := service.NodeRelease{ID: h.ID, Name: h.Name, Version: h.Version, Reachable: h.Reachable, NeededBy: h.NeededBy}
		if h.Reachable {
			r.Level = max(1, nodes[h.ID].Info.Level)
		}
		out.Nodes = append(out.Nodes, r)
	}
	return out, nil
}
