package framework

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// room is the part of a node that knows which nodes are short of memory or disk. It measures this
// node in the background, so that a command only has to load one pointer. replica/room.go acts on it.
type room struct {
	nodeEnv
	short *notify.Signal // raised while any node is known to be short
	temp  *replica.TempBudget

	all atomic.Pointer[[]service.Shortage] // replaced under mu

	mu  sync.Mutex
	own map[service.Resource]service.Room // the newest measurements
}

func newRoom(env nodeEnv) *room {
	r := &room{nodeEnv: env, short: notify.New(), own: map[service.Resource]service.Room{}}
	r.temp = replica.NewTempBudget(r.diskNow)
	r.all.Store(new([]service.Shortage))
	return r
}

// shortages implements GroupConfig.Shortages.
func (r *room) shortages() []service.Shortage { return *r.all.Load() }

// measured returns this node's resources, as far as they are known.
func (r *room) measured() []service.Room {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.own))
}

// memory returns this node's memory.
func (r *room) memory() service.Room {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.own[service.Memory]
}

// disk returns this node's disk.
func (r *room) disk() service.Room {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.own[service.Disk]
}

// lacking returns the resources that this node is short of.
func (r *room) lacking() (rooms []service.Room) {
	for _, s := range r.shortages() {
		if s.Node == r.cfg.ID {
			rooms = append(rooms, s.Room)
		}
	}
	return rooms
}

// publish updates the result of the method "shortages".
func (r *room) publish() {
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []service.Shortage
	for _, resource := range [...]service.Resource{service.Memory, service.Disk} {
		if own := r.own[resource]; own.Left() < 0 {
			// Without StandsAside: only a leader asks for that, and a leader cannot.
			all = append(all, service.Shortage{Node: r.cfg.ID, Name: r.cfg.Name, Room: own})
		}
	}
	all = append(all, r.others.Heard.Shortages()...)
	if r.all.Store(&all); len(all) > 0 {
		r.short.Raise()
	}
}

// note records a measurement of this node.
func (r *room) note(resource service.Resource, now service.Room) {
	now.Resource = resource
	r.mu.Lock()
	was := r.own[resource]
	if r.own[resource] = now; now.Size == 0 {
		delete(r.own, resource)
	}
	r.mu.Unlock()
	r.publish()
	switch short := now.Left() < 0; {
	case short && was.Left() >= 0:
		r.log.Warn(health.DescribeShortage(r.cfg.Name, now))
	case !short && was.Left() < 0:
		r.log.Info("the node has room again", "resource", resource)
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

func (r *room) watchMemory(ctx context.Context) {
	for r.cfg.Memory != nil && ctx.Err() == nil {
		now := r.cfg.Memory()
		r.note(service.Memory, now)
		notify.Sleep(ctx, lookAfter(now))
	}
}

func (r *room) watchDisk(ctx context.Context, replicas *replicaSet) {
	g := &diskGauge{dir: r.dir, temp: r.temp, replicas: replicas}
	for !r.dir.volatile && awaitDisk(ctx, g.measure) && ctx.Err() == nil {
		r.note(service.Disk, g.now)
		notify.Sleep(ctx, max(lookAfter(g.now), 10*g.took))
	}
}

// diskGauge compares the free space with what the replicas need.
type diskGauge struct {
	dir      *dataDir
	temp     *replica.TempBudget
	replicas *replicaSet

	now     service.Room
	counted service.Room  // when the replicas' files were last counted
	took    time.Duration // by the last measurement
}

func (g *diskGauge) measure() {
	began := time.Now()
	g.read()
	// A node that has no room for a replica's snapshot is short. That makes the leader take one as soon as the state fits.
	for _, r := range g.replicas.all().byID {
		if bytes := r.lacksRoomFor(); bytes > 0 && g.now.Size != 0 {
			g.now.Reserve = max(g.now.Reserve, bytes+health.DiskReserve(g.now.Size, nil))
		}
	}
	g.took = min(time.Since(began), time.Second)
}

// read counts the files only if the free space has changed enough to matter: a node may have
// thousands of groups.
func (g *diskGauge) read() {
	if g.now = g.dir.room(g.replicas.cfg.DiskFaults, g.temp.Borrowed()); g.now.Size == 0 {
		return
	}
	g.now.Reserve = g.counted.Reserve
	if change := g.now.Free - g.counted.Free; g.counted.Size != 0 && max(change, -change) <= max(0, g.counted.Left()/8) {
		return
	}
	var files []health.Files
	for id := range g.replicas.all().byID {
		b := g.dir.sizeOf(id)
		files = append(files, health.Files{Log: b.log, Snapshots: b.snapshots, LargestSnapshot: b.largestSnapshot})
	}
	g.now.Reserve = health.DiskReserve(g.now.Size, files)
	g.counted = g.now
}

// diskNow is the method "disk" with the free space of this moment. It may wait for the disk.
func (r *room) diskNow() service.Room {
	now := r.dir.room(r.cfg.DiskFaults, r.temp.Borrowed())
	if now.Size != 0 { // a replica may start before the files are counted
		now.Reserve = cmp.Or(r.disk().Reserve, health.DiskReserve(now.Size, nil))
	}
	return now
}

// room returns the directory's disk, without a reserve. What downloads have borrowed counts as free.
func (d *dataDir) room(faults *engine.DiskFaults, borrowed int64) service.Room {
	free, size, known := d.space(faults)
	if d.volatile || !known || size == 0 {
		return service.Room{}
	}
	return service.Room{Limit: "the disk of data_dir", Size: int64(min(size, 1<<62)), Free: int64(min(free, 1<<62)) + borrowed}
}

// giveUp makes the replicas get rid of what they can, while this node is short, and its leaders while
// another is. They take their snapshots one after the other, and in a fifth of the time at most.
func (r *room) giveUp(ctx context.Context, replicas *replicaSet) {
	for r.awaitShortage(ctx, func() bool { return len(r.shortages()) > 0 }) {
		began, short := time.Now(), len(r.lacking()) > 0
		for _, h := range replicas.all().byID {
			if g := h.live.Load(); g != nil && ctx.Err() == nil && (short || g.EngineStatus().Role == engine.RoleLeader) {
				awaitDisk(ctx, func() { g.GiveUpRoom(ctx, r.diskNow().Free) }) // the snapshot of the replica before may have changed it
			}
		}
		notify.Sleep(ctx, max(time.Second, 4*time.Since(began)))
	}
}

// awaitShortage waits until there is a shortage for which the given function returns true. It returns false
// once ctx has ended.
func (r *room) awaitShortage(ctx context.Context, matters func() bool) bool {
	for found := r.short.Wait(); !matters() && ctx.Err() == nil; found = r.short.Wait() {
		select {
		case <-found:
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}
