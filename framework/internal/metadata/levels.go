package metadata

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/peerpb"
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

// Levels raises the cluster's feature level.
type Levels struct {
	cfg       *Config
	catalogue *Client
}

// NewLevels returns the Levels of a client's cluster. The node must run Follow.
func NewLevels(c *Client) *Levels { return &Levels{cfg: &c.cfg, catalogue: c} }

// foundingTicks is how long a new cluster waits for a slow founder.
const foundingTicks = 30

// Initial returns the feature level for the catalogue of a new cluster; 0 means level
// 1. It retries for a while, because the other founders may not have joined the cluster
// yet. A founder that stays silent may run the previous release, but no older one.
func (lv *Levels) Initial(ctx context.Context, founders []engine.NodeID) int {
	l := lv.cfg.Identity.Level()
	if l == 1 {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, max(lv.cfg.CallTimeout, foundingTicks*lv.cfg.Tick))
	defer cancel()
	safe := min(l, level.Previous)
	for !lv.cfg.Views.Get().Formed() { // otherwise another founder was quicker, and the result does not count
		err := lv.prepareNodes(ctx, founders, l)
		if err == nil {
			return l
		}
		if !notify.Sleep(ctx, lv.cfg.Tick/16) {
			lv.cfg.Log.Warn("a founder does not answer, so the cluster begins without the newest feature level", "level", safe, "err", err)
			break
		}
	}
	return safe // Follow will raise the level later
}

// levelPause is how many ticks pass between attempts to raise the cluster's feature level.
const levelPause = 5

// Follow raises the cluster's feature level when all nodes have been upgraded. Only
// the node that leads the system group does so.
func (lv *Levels) Follow(ctx context.Context) {
	held := ""
	for ctx.Err() == nil {
		changed := lv.cfg.Views.Changed()
		if s := lv.cfg.Views.Get().State; s.FeatureLevel() == level.Max {
			select {
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		if lv.cfg.Replicas.LeadsSystem() {
			err := lv.Raise(ctx, false)
			if err != nil && err.Error() != held {
				lv.cfg.Log.Info("the cluster's feature level does not rise yet", "why", err)
			}
			if held = ""; err != nil {
				held = err.Error()
			}
		}
		notify.Sleep(ctx, levelPause*lv.cfg.Tick)
	}
}

// NextLevel returns the highest level at which all nodes can work. If the cluster cannot
// rise to a higher level, the result "held" has the reasons. A node that cannot be reached
// and has no replicas does not count: it has to register again when it returns.
func NextLevel(s *catalogue.State, nodes health.Survey, finish bool) (next int, ready []engine.NodeID, held []string) {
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

// Raise raises the cluster to the highest feature level at which all nodes can work.
// If the parameter "finish" is true, it ignores the nodes' setting ManualUpgrade.
func (lv *Levels) Raise(ctx context.Context, finish bool) error {
	s := lv.cfg.Views.Get().State
	if s.FeatureLevel() >= level.Max || s.Cluster == (engine.UUID{}) {
		return nil
	}
	next, ready, held := NextLevel(s, lv.cfg.Survey.AskCluster(ctx, s, nil), finish)
	if len(held) > 0 {
		return engine.ErrConflict.Because("%s", strings.Join(held, "; "))
	}
	if err := lv.prepareNodes(ctx, ready, next); err != nil {
		return err
	}
	_, err := lv.catalogue.Propose(ctx, catalogue.Command{Op: catalogue.OpRaise, Level: next, Nodes: ready}, nil)
	if err == nil {
		lv.cfg.Log.Info("the cluster has a new feature level", "level", next)
	}
	return err
}

// prepareNodes makes each of the nodes store the new level (the first step).
func (lv *Levels) prepareNodes(ctx context.Context, nodes []engine.NodeID, to int) error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, id := range nodes {
		wg.Go(func() { errs[i] = lv.prepareNode(ctx, id, to) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (lv *Levels) prepareNode(ctx context.Context, id engine.NodeID, to int) error {
	if id == lv.cfg.ID {
		return lv.cfg.Identity.PrepareLevel(to)
	}
	ctx, cancel := context.WithTimeout(ctx, lv.cfg.CallTimeout)
	defer cancel()
	_, err := peercalls.Call(ctx, lv.cfg.Others, id, (*peer.Peer).PrepareLevel, &peerpb.PrepareLevelRequest{Level: uint32(to)})
	return err
}
