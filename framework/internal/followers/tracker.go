package followers

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/resources"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/internal/view"
)

// Config is what a Tracker needs of its node. framework.NodeConfig documents the settings.
type Config struct {
	ID   engine.NodeID
	Tick time.Duration
	Now  func() time.Time

	Views    *view.Latest
	Others   *peercalls.Nodes
	Room     *resources.Watch
	Replicas *supervisor.Supervisor
	Log      *slog.Logger
}

// A Tracker polls the followers.
type Tracker struct {
	cfg Config

	leads atomic.Int32             // how many groups this node led when Poll last checked all groups
	known map[followerKey]progress // only Poll uses it
}

// New returns a Tracker. The node must run Poll.
func New(c Config) *Tracker { return &Tracker{cfg: c} }

type followerKey struct {
	group engine.UUID
	node  engine.NodeID
}

// Poll gets the status of followers for the groups that this node leads, with one
// call to each node for all groups. The call tells the followers how far their leaders are.
func (f *Tracker) Poll(ctx context.Context, afterRound func(*view.View)) {
	tick := time.NewTicker(f.cfg.Tick)
	defer tick.Stop()
	for round := 0; ; round++ {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		ask, applied := map[engine.NodeID][]engine.UUID{}, map[engine.UUID]engine.Position{}
		all, led := round%peercalls.QuietPolls == 0, map[engine.UUID]engine.Status{}
		for id, r := range f.cfg.Replicas.All().ByID {
			g := r.Live()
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
				if err := f.cfg.Others.AskFollowers(ctx, node, groups, applied); err != nil {
					f.cfg.Others.Heard.Missed(node, asked)
				}
			})
		}
		wg.Wait()
		if all {
			f.findStuck(led)
		}
		v := f.cfg.Views.Get()
		f.cfg.Others.Heard.Sweep(func(id engine.NodeID) bool { return v.Nodes[id] != nil })
		f.cfg.Room.Publish()
		afterRound(v)
	}
}

// findStuck finds the followers that are stuck, and logs the changes. It leaves out those that
// have stopped or do not respond, because that is a problem of its own.
func (f *Tracker) findStuck(led map[engine.UUID]engine.Status) {
	known, stuck := map[followerKey]progress{}, map[engine.UUID]map[engine.NodeID]string{}
	for id, s := range led {
		for _, p := range s.Peers {
			report, answers := f.cfg.Others.Heard.Replica(id, p.Node)
			if !answers || report.Err != "" {
				continue
			}
			// Match is 0 until the follower has confirmed an entry to this leader. Its own Last could
			// count entries that the leader does not have.
			now := sample{at: f.cfg.Now(), stored: cmp.Or(p.Match, report.Applied), first: s.First, commit: s.Commit, transferred: p.Transferred}
			if now.needsSnapshot() {
				now.snapshotBytes = f.cfg.Room.Use().Replicas[id].LargestSnapshot
			}
			key := followerKey{id, p.Node}
			h, why := f.known[key].next(now)
			if known[key] = h; why != "" {
				if stuck[id] == nil {
					stuck[id] = map[engine.NodeID]string{}
				}
				stuck[id][p.Node] = why
			}
			f.logChange(key, why)
		}
	}
	f.known = known
	for id, r := range f.cfg.Replicas.All().ByID {
		r.SetStuckFollowers(stuck[id])
	}
}

func (f *Tracker) logChange(follower followerKey, why string) {
	r := f.cfg.Replicas.Get(follower.group)
	if r == nil || (r.StuckFollowers()[follower.node] == "") == (why == "") {
		return
	}
	log := f.cfg.Log.With("group", r.Info().Name, "replica", f.cfg.Views.Get().NodeName(follower.node))
	if why == "" {
		log.Info("a replica makes progress again")
		return
	}
	log.Warn("a replica makes no progress", "why", why)
}

// GroupsLed returns how many groups this node led at the last full poll.
func (f *Tracker) GroupsLed() int { return int(f.leads.Load()) }
