package framework

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/internal/others"
	"github.com/diarchy/diarchy/framework/internal/placer"
	"github.com/diarchy/diarchy/framework/internal/room"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// survey is the part of a node that collects reports from all nodes, this one included.
// Package health judges them.
type survey struct {
	nodeEnv
	deploy   atomic.Pointer[service.DeployStatus] // set by the depot; never modified
	replicas *replicaSet
	files    fileCount
	downtime *placer.Downtime // set before the node serves

	unloadable     atomic.Pointer[[]service.UnloadableBackup] // never modified
	backupFailures atomic.Int64
	pruneFailures  atomic.Int64
	backupStreak   atomic.Pointer[service.BackupStreak] // never modified
	takenOver      atomic.Bool
	hasBackups     atomic.Bool
}

// self describes this node.
func (sv *survey) self() service.NodeInfo {
	info := service.NodeInfo{
		ID: sv.cfg.ID, Name: sv.cfg.Name, Status: "alive", PeerAddr: sv.cfg.PeerAddr, ClientAddr: sv.cfg.ClientAddr,
		GossipAddr: sv.cfg.GossipAddr, Version: sv.cfg.Version, Self: true, Cluster: sv.identity.cluster(), Groups: []string{},
		Level: level.Max, DataLevel: sv.identity.level(), ManualUpgrade: sv.cfg.ManualUpgrade, Disk: sv.room.DiskStatus(),
	}
	info.Short, info.Engines = sv.room.Lacking(), slices.Sorted(maps.Keys(sv.cfg.Engines))
	info.Memory, info.Space = sv.room.Memory(), sv.room.Disk()
	info.ClockAhead, info.Copy = sv.rollCall.ClockAhead(), sv.lineage.Status()
	info.Narrow, info.Outages = sv.links.Narrow(), sv.probation.Report()
	if s, ok := sv.cfg.Streams.(auditedStreams); ok {
		info.DyingLinks = s.DyingLinks()
	}
	info.StandsAside, info.Deploy = !sv.dir.Volatile, sv.deploy.Load()
	info.HasBackups, info.BackupFailures = sv.hasBackups.Load(), int(sv.backupFailures.Load())
	info.PruneFailures, info.BackupStreak, info.TakenOver = int(sv.pruneFailures.Load()), sv.knownStreak(), sv.takenOver.Load()
	if groups := sv.unloadable.Load(); groups != nil {
		info.Unloadable = *groups
	}
	info.SecondCluster = sv.secondCluster()
	replicas := sv.replicas.all()
	info.Files = sv.files.get(sv.cfg.OpenFiles, replicas)
	for name := range replicas.byName {
		info.Groups = append(info.Groups, name)
	}
	slices.Sort(info.Groups)
	if sv.cfg.DroppedLogLines != nil {
		info.DroppedLogLines = sv.cfg.DroppedLogLines()
	}
	if sv.cfg.Secrets != nil {
		info.Secrets = sv.cfg.Secrets()
	}
	return info
}

func (sv *survey) secondCluster() []string {
	if sv.cfg.SecondCluster == nil {
		return nil
	}
	return sv.cfg.SecondCluster()
}

// statusOf judges a group, also one that the catalogue lacks.
func (sv *survey) statusOf(ctx context.Context, info *service.GroupInfo) service.GroupStatus {
	v := sv.views.Get()
	g := cmp.Or(v.ByID[info.ID], &catalogue.Group{GroupInfo: *info})
	return health.Group(v.State, g, sv.reportsOn(ctx, &g.GroupInfo), sv.gossip.Roster(v).Unseen()...)
}

// reportsOn asks all replicas of a group.
func (sv *survey) reportsOn(ctx context.Context, info *service.GroupInfo) health.Reports {
	asked := service.SortedIDs(slices.Concat(info.Placed, memberIDs(sv.replicas.membership(info.ID))))
	reports := sv.askAll(ctx, info.ID, asked)
	// The leader may have members that neither the catalogue nor this node's replica knows.
	more := slices.DeleteFunc(memberIDs(reports.Best().Membership), func(id engine.NodeID) bool { return slices.Contains(asked, id) })
	maps.Copy(reports, sv.askAll(ctx, info.ID, more))
	return reports
}

// isVacant reports whether a node answers that it has no replica of a group.
func (sv *survey) isVacant(ctx context.Context, node engine.NodeID, group engine.UUID) bool {
	a := sv.askOne(ctx, node, []engine.UUID{group})
	return a.Reached && len(a.Reports) == 0
}

// askAll asks nodes for their replicas of one group, in parallel, and includes this
// node's replica if the node is listed. Nodes that do not answer in time are missing from
// the result.
func (sv *survey) askAll(ctx context.Context, group engine.UUID, nodes []engine.NodeID) health.Reports {
	return sv.askUntil(ctx, group, nodes, func(health.Reports) bool { return false })
}

// askUntil works like askAll, but returns as soon as the given function returns true for
// the answers received so far.
func (sv *survey) askUntil(ctx context.Context, group engine.UUID, nodes []engine.NodeID, enough func(health.Reports) bool) health.Reports {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out := health.Reports{}
	answers := make(chan func(), len(nodes))
	asked := 0
	for _, id := range nodes {
		if id == sv.cfg.ID {
			if r := sv.replicas.get(group); r != nil {
				out[id] = r.Report()
			}
			continue
		}
		asked++
		go func() {
			reports, err := sv.others.AskBriefly(ctx, id, []engine.UUID{group})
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

// askAbout asks all registered nodes about themselves, and about their replicas of the given groups.
func (sv *survey) askAbout(ctx context.Context, s *catalogue.State, groups []*catalogue.Group) health.Survey {
	ask := map[engine.NodeID][]engine.UUID{sv.cfg.ID: nil}
	for i := range s.Nodes {
		ask[s.Nodes[i].ID] = nil
	}
	for _, g := range groups {
		for _, id := range g.Placed {
			ask[id] = append(ask[id], g.ID)
		}
	}
	return sv.askEach(ctx, ask)
}

// askEach asks nodes about some groups each, in parallel.
func (sv *survey) askEach(ctx context.Context, ask map[engine.NodeID][]engine.UUID) health.Survey {
	out := health.Survey{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for id, groups := range ask {
		wg.Go(func() {
			a := sv.askOne(ctx, id, groups)
			mu.Lock()
			defer mu.Unlock()
			out[id] = a
		})
	}
	wg.Wait()
	return out
}

func (sv *survey) askOne(ctx context.Context, node engine.NodeID, groups []engine.UUID) health.Answer {
	if node != sv.cfg.ID {
		reports, err := sv.others.AskBriefly(ctx, node, groups)
		return health.Answer{Reached: err == nil, Info: sv.others.Heard.Node(node), Reports: reports}
	}
	own := health.Answer{Reached: true, Info: sv.self(), Reports: map[engine.UUID]health.Report{}}
	own.Info.Unseen = sv.gossip.Roster(sv.views.Get()).Unseen()
	own.CatalogueIsNew = time.Since(sv.views.Get().Seen) < health.NewFor
	for _, id := range groups {
		if r := sv.replicas.get(id); r != nil {
			own.Reports[id] = r.Report()
		}
	}
	return own
}

// askRoom gets the nodes' reports. For a node that does not answer soon, its last one will do.
func (sv *survey) askRoom(ctx context.Context) health.Survey {
	ctx, cancel := context.WithTimeout(ctx, others.AskNextAfter)
	defer cancel()
	return sv.askAbout(ctx, sv.views.Get().State, nil)
}

// fileCount remembers a count of this node's descriptors, because counting takes long if they are many.
type fileCount struct {
	mu    sync.Mutex
	of    *replicaTable
	until time.Time
	files service.OpenFiles
}

// get counts with NodeConfig.OpenFiles. A replica that knows no leader may have yet to open its
// files and connections, so its need is added.
func (c *fileCount) get(count func() (open, limit int), replicas *replicaTable) service.OpenFiles {
	if count == nil {
		return service.OpenFiles{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.of == replicas && time.Now().Before(c.until) {
		return c.files
	}
	coming := 0
	for _, r := range replicas.byID {
		if g := r.live.Load(); g == nil || g.EngineStatus().Leader == "" {
			coming += room.FilesOf(r.info().GroupSpec)
		}
	}
	open, limit := count()
	c.of, c.until = replicas, time.Now().Add(time.Duration(open)*time.Millisecond)
	c.files = service.OpenFiles{Used: open + coming, Limit: limit}
	return c.files
}
