package survey

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/resources"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// BackupStreak returns the newest counts of backup failures that this node knows.
func (sv *Surveyor) BackupStreak() service.BackupStreak {
	return *cmp.Or(sv.Published.BackupStreak.Load(), &service.BackupStreak{})
}

// auditedStreams are Streams that give up dead connections, as those of package streamnet do.
type auditedStreams interface {
	DyingLinks() []engine.NodeID
}

// Published has the fields of service.NodeInfo that other parts of the node set. Stored values are never modified.
type Published struct {
	Deploy         atomic.Pointer[service.DeployStatus]
	Unloadable     atomic.Pointer[[]service.UnloadableBackup]
	BackupFailures atomic.Int64
	PruneFailures  atomic.Int64
	BackupStreak   atomic.Pointer[service.BackupStreak]
	TakenOver      atomic.Bool
	HasBackups     atomic.Bool
	Recipients     atomic.Pointer[[]string]
}

// Self describes this node.
func (sv *Surveyor) Self() service.NodeInfo {
	info := service.NodeInfo{
		ID: sv.cfg.ID, Name: sv.cfg.Name, Status: "alive", PeerAddr: sv.cfg.PeerAddr, ClientAddr: sv.cfg.ClientAddr,
		GossipAddr: sv.cfg.GossipAddr, Version: sv.cfg.Version, Self: true, Cluster: sv.cfg.Identity.Cluster(), Groups: []string{},
		Level: level.Max, DataLevel: sv.cfg.Identity.Level(), ManualUpgrade: sv.cfg.ManualUpgrade, Disk: sv.cfg.Room.DiskStatus(),
	}
	info.Short, info.Engines = sv.cfg.Room.Lacking(), slices.Sorted(maps.Keys(sv.cfg.Engines))
	info.Memory, info.Space = sv.cfg.Room.Memory(), sv.cfg.Room.Disk()
	info.ClockAhead, info.Copy = sv.cfg.RollCall.ClockAhead(), sv.cfg.Lineage.Status()
	info.Narrow, info.Outages = sv.cfg.Links.Narrow(), sv.cfg.Probation.Report()
	if s, ok := sv.cfg.Streams.(auditedStreams); ok {
		info.DyingLinks = s.DyingLinks()
	}
	info.StandsAside, info.Deploy = !sv.cfg.Dir.Volatile, sv.Published.Deploy.Load()
	info.HasBackups, info.BackupFailures = sv.Published.HasBackups.Load(), int(sv.Published.BackupFailures.Load())
	info.PruneFailures, info.BackupStreak, info.TakenOver = int(sv.Published.PruneFailures.Load()), sv.BackupStreak(), sv.Published.TakenOver.Load()
	if groups := sv.Published.Unloadable.Load(); groups != nil {
		info.Unloadable = *groups
	}
	if keys := sv.Published.Recipients.Load(); keys != nil {
		info.BackupRecipients = *keys
	}
	info.SecondCluster, info.Outdated = sv.SecondCluster(), sv.Outdated()
	replicas := sv.cfg.Replicas.All()
	info.Files = sv.files.get(sv.cfg.OpenFiles, replicas)
	for name := range replicas.ByName {
		info.Groups = append(info.Groups, name)
	}
	slices.Sort(info.Groups)
	if sv.cfg.NameProblems != nil {
		info.NameProblems = sv.cfg.NameProblems()
	}
	if sv.cfg.RefusedGroups != nil {
		info.RefusedGroups = sv.cfg.RefusedGroups()
	}
	if sv.cfg.DroppedLogLines != nil {
		info.DroppedLogLines = sv.cfg.DroppedLogLines()
	}
	if err := sv.cfg.SharedLog.Stats().Err; err != nil {
		info.SharedLogErr = err.Error()
	}
	if err := sv.cfg.Room.DiskErr(); err != nil {
		info.DataDirErr = err.Error()
	}
	if sv.cfg.Secrets != nil {
		info.Secrets = sv.cfg.Secrets()
	}
	return info
}

// SecondCluster returns the value for that field of service.NodeInfo.
func (sv *Surveyor) SecondCluster() []string {
	if sv.cfg.SecondCluster == nil {
		return nil
	}
	return sv.cfg.SecondCluster()
}

// Outdated returns the value for that field of service.NodeInfo.
func (sv *Surveyor) Outdated() []string {
	if sv.cfg.Outdated == nil {
		return nil
	}
	return sv.cfg.Outdated()
}

// fileCount remembers a count of this node's descriptors, because counting takes long if they are many.
type fileCount struct {
	mu    sync.Mutex
	of    *supervisor.Table
	until time.Time
	files service.OpenFiles
}

// get counts with NodeConfig.OpenFiles. A replica that knows no leader may have yet to open its
// files and connections, so its need is added.
func (c *fileCount) get(count func() (open, limit int), replicas *supervisor.Table) service.OpenFiles {
	if count == nil {
		return service.OpenFiles{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.of == replicas && time.Now().Before(c.until) {
		return c.files
	}
	coming := 0
	for _, r := range replicas.ByID {
		if g := r.Live(); g == nil || g.EngineStatus().Leader == "" {
			coming += resources.FilesOf(r.Info().GroupSpec)
		}
	}
	open, limit := count()
	c.of, c.until = replicas, time.Now().Add(time.Duration(open)*time.Millisecond)
	c.files = service.OpenFiles{Used: open + coming, Limit: limit}
	return c.files
}
