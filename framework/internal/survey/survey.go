package survey

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/lineage"
	"github.com/diarchy/diarchy/framework/internal/links"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/probation"
	"github.com/diarchy/diarchy/framework/internal/resources"
	"github.com/diarchy/diarchy/framework/internal/rollcall"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/storage/sharedlog"
)

// Config is what a Surveyor needs of its node. framework.NodeConfig documents the settings.
type Config struct {
	// These describe the node in its own report.
	ID                               engine.NodeID
	Name, Version                    string
	PeerAddr, ClientAddr, GossipAddr string
	ManualUpgrade                    bool
	Engines                          map[string]engine.Driver
	Streams                          engine.Streams

	// These may be nil.
	OpenFiles       func() (open, limit int)
	Secrets         func() *service.NodeSecrets
	SecondCluster   func() []string
	Outdated        func() []string
	NameProblems    func() []string
	RefusedGroups   func() []string
	DroppedLogLines func() int

	Dir       *datadir.Dir
	Identity  *identity.Identity
	Views     *view.Latest
	Gossip    *gossip.Listener
	Others    *peercalls.Nodes
	Room      *resources.Watch
	RollCall  *rollcall.Caller
	Lineage   *lineage.Keeper
	Probation *probation.Watch
	Links     *links.Monitor
	Replicas  *supervisor.Supervisor
	SharedLog *sharedlog.Log
	Running   context.Context // ends when the node begins to close
}

// A Surveyor collects the reports. It is safe for concurrent use.
type Surveyor struct {
	cfg   Config
	files fileCount

	// Published is written by other parts of the node.
	Published Published
}

// New returns a Surveyor.
func New(c Config) *Surveyor { return &Surveyor{cfg: c} }

// GroupStatus judges a group, also one that the catalogue lacks.
func (sv *Surveyor) GroupStatus(ctx context.Context, info *service.GroupInfo) service.GroupStatus {
	v := sv.cfg.Views.Get()
	g := cmp.Or(v.ByID[info.ID], &catalogue.Group{GroupInfo: *info})
	return health.Group(v.State, g, sv.GroupReports(ctx, &g.GroupInfo), sv.cfg.Gossip.Roster(v).Unseen()...)
}

// GroupReports asks all replicas of a group.
func (sv *Surveyor) GroupReports(ctx context.Context, info *service.GroupInfo) health.Reports {
	asked := service.SortedIDs(slices.Concat(info.Placed, peercalls.MemberIDs(sv.cfg.Replicas.Membership(info.ID))))
	reports := sv.AskReplicas(ctx, info.ID, asked)
	// The leader may have members that neither the catalogue nor this node's replica knows.
	more := slices.DeleteFunc(peercalls.MemberIDs(reports.Best().Membership), func(id engine.NodeID) bool { return slices.Contains(asked, id) })
	maps.Copy(reports, sv.AskReplicas(ctx, info.ID, more))
	return reports
}

// IsVacant reports whether a node reports that it has no replica of a group.
func (sv *Surveyor) IsVacant(ctx context.Context, node engine.NodeID, group engine.UUID) bool {
	a := sv.askNode(ctx, node, []engine.UUID{group})
	return a.Reached && len(a.Reports) == 0
}

// AskReplicas asks nodes for their replicas of one group, in parallel, and includes this
// node's replica if the node is listed. Nodes that do not respond in time are missing from
// the result.
func (sv *Surveyor) AskReplicas(ctx context.Context, group engine.UUID, nodes []engine.NodeID) health.Reports {
	return sv.AskReplicasUntil(ctx, group, nodes, func(health.Reports) bool { return false })
}

// AskReplicasUntil works like AskReplicas, but returns as soon as the given function returns true for
// the responses received so far.
func (sv *Surveyor) AskReplicasUntil(ctx context.Context, group engine.UUID, nodes []engine.NodeID, enough func(health.Reports) bool) health.Reports {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out := health.Reports{}
	answers := make(chan func(), len(nodes))
	asked := 0
	for _, id := range nodes {
		if id == sv.cfg.ID {
			if r := sv.cfg.Replicas.Get(group); r != nil {
				out[id] = r.Report()
			}
			continue
		}
		asked++
		go func() {
			reports, err := sv.cfg.Others.AskBriefly(ctx, id, []engine.UUID{group})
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

// AskCluster asks all registered nodes about themselves, and about their replicas of the given groups.
func (sv *Surveyor) AskCluster(ctx context.Context, s *catalogue.State, groups []*catalogue.Group) health.Survey {
	ask := map[engine.NodeID][]engine.UUID{sv.cfg.ID: nil}
	for i := range s.Nodes {
		ask[s.Nodes[i].ID] = nil
	}
	for _, g := range groups {
		for _, id := range g.Placed {
			ask[id] = append(ask[id], g.ID)
		}
	}
	return sv.AskNodes(ctx, ask)
}

// AskNodes asks nodes about some groups each, in parallel.
func (sv *Surveyor) AskNodes(ctx context.Context, ask map[engine.NodeID][]engine.UUID) health.Survey {
	out := health.Survey{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for id, groups := range ask {
		wg.Go(func() {
			a := sv.askNode(ctx, id, groups)
			mu.Lock()
			defer mu.Unlock()
			out[id] = a
		})
	}
	wg.Wait()
	return out
}

func (sv *Surveyor) askNode(ctx context.Context, node engine.NodeID, groups []engine.UUID) health.Answer {
	if node != sv.cfg.ID {
		reports, err := sv.cfg.Others.AskBriefly(ctx, node, groups)
		return health.Answer{Reached: err == nil, Info: sv.cfg.Others.Heard.Node(node), Reports: reports}
	}
	own := health.Answer{Reached: true, Info: sv.Self(), Reports: map[engine.UUID]health.Report{}}
	own.Info.Unseen = sv.cfg.Gossip.Roster(sv.cfg.Views.Get()).Unseen()
	own.CatalogueIsNew = time.Since(sv.cfg.Views.Get().Seen) < health.NewFor
	for _, id := range groups {
		if r := sv.cfg.Replicas.Get(id); r != nil {
			own.Reports[id] = r.Report()
		}
	}
	return own
}

// AskCapacity gets the nodes' reports. For a node that does not respond soon, its last one will do.
func (sv *Surveyor) AskCapacity(ctx context.Context) health.Survey {
	ctx, cancel := context.WithTimeout(ctx, peercalls.AskNextAfter)
	defer cancel()
	return sv.AskCluster(ctx, sv.cfg.Views.Get().State, nil)
}

// reachGroupsMax is how many of its replicas each node is asked about.
const reachGroupsMax = 16

// FindsAnyLeader tells whether a node without replicas can pass requests on. No leader sends such a node
// anything, so it asks the nodes about some of their replicas, until one of these knows a leader. The members
// of the system group come first, so that probes do not keep a connection to every node.
func (sv *Surveyor) FindsAnyLeader() bool {
	ask := map[engine.NodeID][]engine.UUID{}
	var first []engine.NodeID
	for _, g := range sv.cfg.Views.Get().State.AllGroups() {
		if g.System {
			first = g.Placed
		}
		for _, id := range g.Placed {
			if g.System || len(ask[id]) < reachGroupsMax {
				ask[id] = append(ask[id], g.ID)
			}
		}
	}
	ctx, cancel := context.WithCancel(sv.cfg.Running)
	defer cancel()
	var found atomic.Bool
	var wg sync.WaitGroup
	for id, groups := range ask {
		wg.Go(func() {
			if !slices.Contains(first, id) && !notify.Sleep(ctx, peercalls.AskNextAfter) {
				return
			}
			for _, r := range sv.askNode(ctx, id, groups).Reports {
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
