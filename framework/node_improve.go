package framework

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/plan"
)

const (
	// settleTicks is how long a node must have been up before the cluster moves a replica there by itself.
	settleTicks = 10
	// retryTicks is the first pause before a move to the same node is tried again, counted from its beginning.
	retryTicks = 30
)

// improver is the part of a node that makes the automatic moves: those of plan.Settle and plan.Improve. It acts only while
// its node leads the system group. But it always watches which nodes come and go, so that a new leader knows who has to wait.
// Only the goroutine of "run" uses its state.
type improver struct {
	*planner
	arrivals plan.Arrivals
	tries    plan.Backoff[try]
	rest     time.Time // until then it does not look for moves, because it has just found none
}

// A try is a move of a group to a node.
type try struct {
	group engine.UUID
	to    engine.NodeID
}

func (pl *planner) improve(ctx context.Context) {
	im := &improver{planner: pl, arrivals: plan.Arrivals{Settle: settleTicks * pl.cfg.Tick, ReplaceAfter: pl.cfg.ReplaceAfter}}
	im.run(ctx)
}

func (im *improver) run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	made := make(chan plan.Proposal)
	tick := time.NewTicker(im.cfg.Tick)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case p := <-made:
			im.rest = time.Time{} // another may have waited for its place
			for _, to := range p.Move.Targets() {
				im.tries.Forgive(try{p.Group.ID, to})
			}
		}
		for _, p := range im.choose(ctx) {
			j := im.begin(ctx, p)
			if j == nil {
				break
			}
			running.Go(func() {
				if err := j.run(ctx); err != nil {
					im.log.Warn("an automatic move has not been made", "group", p.Group.Name, "err", err)
					return
				}
				select {
				case made <- p:
				case <-ctx.Done():
				}
			})
		}
	}
}

// choose returns the moves that begin now. It asks no node unless the catalogue shows something to gain.
func (im *improver) choose(ctx context.Context) []plan.Proposal {
	v, now := im.views.Get(), time.Now()
	roster := im.gossip.Roster(v)
	im.arrivals.Observe(slices.Collect(maps.Keys(v.Nodes)), roster.Unseen(), now)
	if !im.replicas.leadsSystem() || now.Before(im.rest) {
		return nil
	}
	candidates := roster.Candidates()
	anyNode := im.among(func(*catalogue.Group) []engine.NodeID { return slices.Clone(candidates) }, now)
	propose := func(groups []*catalogue.Group, moves func(*catalogue.State, []plan.Group, plan.Takers) []plan.Proposal) []plan.Proposal {
		if len(groups) == 0 {
			return nil
		}
		p := im.prospect(ctx, v, groups)
		return p.mayBegin(moves(v.State, p.groups, im.among(p.takers, now)))
	}
	proposals := propose(plan.Unsettled(v.State, anyNode), plan.Settle)
	if len(proposals) == 0 && v.State.AutoMoves && !roster.IsUpgrading() { // an operator has asked for those above
		proposals = propose(plan.Improvable(v.State, anyNode), plan.Improve)
	}
	if len(proposals) == 0 {
		im.rest = now.Add(2 * im.cfg.Tick)
	}
	return proposals
}

// among leaves out the takers that have to wait.
func (im *improver) among(takers plan.Takers, now time.Time) plan.Takers {
	return func(g *catalogue.Group) []engine.NodeID {
		return slices.DeleteFunc(takers(g), func(id engine.NodeID) bool {
			return !im.arrivals.IsSettled(id, now) || im.tries.Waits(try{g.ID, id}, now)
		})
	}
}

// begin returns nil if the move has not begun, or may not have. A move counts as failed until it has been made.
func (im *improver) begin(ctx context.Context, p plan.Proposal) *job {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	p.Move.Auto = !p.Move.Sites
	j, err := im.beginProposed(ctx, p)
	if err != nil {
		im.log.Info("an automatic move has not begun", "group", p.Group.Name, "err", err)
		im.rest = time.Now().Add(restTicks * im.cfg.Tick)
		return nil
	}
	im.log.Info("the cluster moves a replica by itself", "group", p.Group.Name, "purpose", p.Purpose)
	for _, to := range p.Move.Targets() {
		im.tries.Impose(try{p.Group.ID, to}, retryTicks*im.cfg.Tick, time.Now())
	}
	return j
}
