package framework

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/others"
	"github.com/diarchy/diarchy/framework/internal/view"
)

// followers is the part of a node that watches the followers of the groups that the node leads. It
// keeps their statuses in others.Heard fresh, and tells each leader which of them are stuck.
type followers struct {
	nodeEnv
	replicas *replicaSet

	leads atomic.Int32            // how many groups this node led when poll last checked all groups
	known map[followerKey]headway // only poll uses it
}

type followerKey struct {
	group engine.UUID
	node  engine.NodeID
}

// poll gets the status of followers for the groups that this node leads, with one
// call to each node for all groups. The call tells the followers how far their leaders are.
func (f *followers) poll(ctx context.Context, afterRound func(*view.View)) {
	tick := time.NewTicker(f.cfg.Tick)
	defer tick.Stop()
	for round := 0; ; round++ {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		ask, applied := map[engine.NodeID][]engine.UUID{}, map[engine.UUID]engine.Position{}
		all, led := round%others.QuietPolls == 0, map[engine.UUID]engine.Status{}
		for id, r := range f.replicas.all().byID {
			g := r.live.Load()
			if g == nil || g.Quiet() && !all {
				continue
			}
			s := g.EngineStatus()
			if s.Role != engine.RoleLeader {
				continue
			}
			led[id], applied[id] = s, g.Applied()
			for _, m := range s.Membership.Members {
				if m.ID != f.cfg.ID {
					ask[m.ID] = append(ask[m.ID], id)
				}
			}
		}
		if all {
			f.leads.Store(int32(len(led)))
		}
		var wg sync.WaitGroup
		for node, groups := range ask {
			wg.Go(func() {
				asked := time.Now()
				if err := f.others.AskFollowers(ctx, node, groups, applied); err != nil {
					f.others.Heard.Missed(node, asked)
				}
			})
		}
		wg.Wait()
		if all {
			f.judge(led)
		}
		v := f.views.Get()
		f.others.Heard.Sweep(func(id engine.NodeID) bool { return v.Nodes[id] != nil })
		f.room.Publish()
		afterRound(v)
	}
}

// judge finds the followers that are stuck, and logs the changes. It leaves out those that
// have stopped or do not answer, because that is reported by itself.
func (f *followers) judge(led map[engine.UUID]engine.Status) {
	known, stuck := map[followerKey]headway{}, map[engine.UUID]map[engine.NodeID]string{}
	for id, s := range led {
		for _, p := range s.Peers {
			report, answers := f.others.Heard.Replica(id, p.Node)
			if !answers || report.Err != "" {
				continue
			}
			// Match is 0 until the follower has confirmed an entry to this leader. Its own Last could
			// count entries that the leader does not have.
			now := standing{at: f.cfg.Now(), stored: cmp.Or(p.Match, report.Applied), first: s.First, commit: s.Commit, transferred: p.Transferred}
			if now.needsSnapshot() {
				now.snapshotBytes = f.room.Use().Replicas[id].LargestSnapshot
			}
			key := followerKey{id, p.Node}
			h, why := f.known[key].next(now)
			if known[key] = h; why != "" {
				if stuck[id] == nil {
					stuck[id] = map[engine.NodeID]string{}
				}
				stuck[id][p.Node] = why
			}
			f.logHeadway(key, why)
		}
	}
	f.known = known
	for id, r := range f.replicas.all().byID {
		r.setStuckFollowers(stuck[id])
	}
}

func (f *followers) logHeadway(follower followerKey, why string) {
	r := f.replicas.get(follower.group)
	if r == nil || (r.stuckFollowers()[follower.node] == "") == (why == "") {
		return
	}
	log := f.log.With("group", r.info().Name, "replica", f.views.Get().NodeName(follower.node))
	if why == "" {
		log.Info("a replica makes progress again")
		return
	}
	log.Warn("a replica makes no progress", "why", why)
}
