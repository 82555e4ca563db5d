package resources

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Config is what a Watch needs of its node.
type Config struct {
	// These are the fields of framework.NodeConfig with the same names.
	ID         engine.NodeID
	Name       string
	Memory     func() service.Room
	DiskFaults *engine.DiskFaults
	StallAfter time.Duration

	Dir      *datadir.Dir
	Replicas Replicas
	// Others returns what the other nodes have said that they are short of.
	Others func() []service.Shortage
	Log    *slog.Logger
}

// Replicas are those of the node. The methods are called from several goroutines, and must not wait.
type Replicas interface {
	IDs() iter.Seq[engine.UUID]
	// LacksRoomFor returns the size of the largest snapshot that one of them needs and has no room for, or 0.
	LacksRoomFor() int64
}

// Watch knows which nodes are short of memory or disk. It is safe for concurrent use.
type Watch struct {
	// Temp is what all temporary files of the node may take.
	Temp *replica.TempBudget
	// Machines is what all its temporary state machines may take.
	Machines *budget.Budget

	cfg   Config
	short *notify.Signal                     // raised while any node is known to be short
	all   atomic.Pointer[[]service.Shortage] // replaced under mu
	probe probe
	use   use

	measuring sync.Mutex // held while Config.Memory is called

	mu  sync.Mutex
	own map[service.Resource]service.Room // the newest measurements
}

// New returns a watch that knows nothing until WatchMemory, WatchDisk and ProbeDisk run.
func New(c Config) *Watch {
	r := &Watch{cfg: c, short: notify.New(), own: map[service.Resource]service.Room{}}
	r.Temp = replica.NewTempBudget(r.DiskNow)
	r.Machines = budget.New(c.Name, r.memoryNow, r.DiskNow)
	r.all.Store(new([]service.Shortage))
	return r
}

// Shortages implements GroupConfig.Shortages.
func (r *Watch) Shortages() []service.Shortage { return *r.all.Load() }

// Measured returns this node's resources, as far as they are known.
func (r *Watch) Measured() []service.Room {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.own))
}

// Memory returns this node's memory.
func (r *Watch) Memory() service.Room {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.own[service.Memory]
}

// Disk returns this node's disk.
func (r *Watch) Disk() service.Room {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.own[service.Disk]
}

// Lacking returns the resources that this node is short of.
func (r *Watch) Lacking() (rooms []service.Room) {
	for _, s := range r.Shortages() {
		if s.Node == r.cfg.ID {
			rooms = append(rooms, s.Room)
		}
	}
	return rooms
}

// Publish updates the result of Shortages.
func (r *Watch) Publish() {
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []service.Shortage
	for _, resource := range [...]service.Resource{service.Memory, service.Disk} {
		if own := r.own[resource]; own.Left() < 0 {
			// Without StandsAside: only a leader asks for that, and a leader cannot.
			all = append(all, service.Shortage{Node: r.cfg.ID, Name: r.cfg.Name, Room: own})
		}
	}
	all = append(all, r.cfg.Others()...)
	if r.all.Store(&all); len(all) > 0 {
		r.short.Raise()
	}
}

// note records a measurement of this node.
func (r *Watch) note(resource service.Resource, now service.Room) {
	now.Resource = resource
	r.mu.Lock()
	was := r.own[resource]
	if r.own[resource] = now; now.Size == 0 {
		delete(r.own, resource)
	}
	r.mu.Unlock()
	r.Publish()
	switch short := now.Left() < 0; {
	case short && was.Left() >= 0:
		r.cfg.Log.Warn(health.DescribeShortage(r.cfg.Name, now))
	case !short && was.Left() < 0:
		r.cfg.Log.Info("the node has room again", "resource", resource)
	}
}

// lookAfter returns when to measure again: before half of the reserve can be gone, at 1 GB a second.
func lookAfter(r service.Room) time.Duration {
	const soonest, inShortage, latest = 50 * time.Millisecond, 250 * time.Millisecond, 2 * time.Second
	switch {
	case r.Size == 0:
		return latest
	case r.Left() < 0:
		return inShortage
	}
	return min(max(time.Duration(r.Left()+r.Reserve/2)*time.Nanosecond, soonest), latest)
}

func (r *Watch) memoryNow() service.Room {
	if r.cfg.Memory == nil {
		return service.Room{}
	}
	r.measuring.Lock()
	defer r.measuring.Unlock()
	return r.cfg.Memory()
}

// WatchMemory measures the memory until ctx ends.
func (r *Watch) WatchMemory(ctx context.Context) {
	for r.cfg.Memory != nil && ctx.Err() == nil {
		now := r.memoryNow()
		if now.Left() < 0 && r.Memory().Left() >= 0 { // an earlier shortage goes on
			now = r.Machines.Discount(now)
		}
		r.note(service.Memory, now)
		notify.Sleep(ctx, lookAfter(now))
	}
}

// WatchDisk measures the disk until ctx ends.
func (r *Watch) WatchDisk(ctx context.Context) {
	g := &diskGauge{Watch: r}
	for !r.cfg.Dir.Volatile && AwaitDisk(ctx, g.measure) && ctx.Err() == nil {
		r.note(service.Disk, g.now)
		notify.Sleep(ctx, max(lookAfter(g.now), 10*g.took))
	}
}

// diskGauge compares the free space with what the replicas need.
type diskGauge struct {
	*Watch

	now     service.Room
	counted service.Room  // when the replicas' files were last counted
	took    time.Duration // by the last measurement
}

func (g *diskGauge) measure() {
	began := time.Now()
	g.read()
	// A node that has no room for a replica's snapshot is short. That makes the leader take one as soon as the state fits.
	if bytes := g.cfg.Replicas.LacksRoomFor(); bytes > 0 && g.now.Size != 0 {
		g.now.Reserve = max(g.now.Reserve, bytes+health.DiskReserve(g.now.Size, nil))
	}
	g.took = min(time.Since(began), time.Second)
}

// read counts the files only if the free space has changed enough to matter: a node may have
// thousands of groups.
func (g *diskGauge) read() {
	if g.now = g.cfg.Dir.Room(g.cfg.DiskFaults, g.Temp.Borrowed()); g.now.Size == 0 {
		return
	}
	g.now.Reserve = g.counted.Reserve
	if change := g.now.Free - g.counted.Free; g.counted.Size != 0 && max(change, -change) <= max(0, g.counted.Left()/8) {
		return
	}
	var files []health.Files
	for id := range g.cfg.Replicas.IDs() {
		files = append(files, g.cfg.Dir.SizeOf(id))
	}
	g.now.Reserve = health.DiskReserve(g.now.Size, files)
	g.counted = g.now
}

// DiskNow is Disk with the free space of this moment. It may wait for the disk.
func (r *Watch) DiskNow() service.Room {
	now := r.cfg.Dir.Room(r.cfg.DiskFaults, r.Temp.Borrowed())
	if now.Size != 0 { // a replica may start before the files are counted
		now.Reserve = cmp.Or(r.Disk().Reserve, health.DiskReserve(now.Size, nil))
	}
	return now
}

// AwaitShortage waits until there is a shortage for which the given function returns true. It returns false
// once ctx has ended.
func (r *Watch) AwaitShortage(ctx context.Context, matters func() bool) bool {
	for found := r.short.Wait(); !matters() && ctx.Err() == nil; found = r.short.Wait() {
		select {
		case <-found:
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}
