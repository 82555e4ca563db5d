package memlimit

import (
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Room is how much memory the process has under one limit.
type Room struct {
	Limit
	// Free counts garbage as free. Reserve is how much must stay free: for requests, for the commands
	// that are on their way, and so that the garbage collector does not run all the time.
	Free, Reserve int64
	// ForSnapshots is the part of Reserve that is kept for the snapshot of a [Child].
	ForSnapshots int64
}

func (r Room) left() int64 { return r.Free - r.Reserve }

// tightest returns the room under the limit that leaves least, if the runtime holds so many bytes.
//
// The reserve is a quarter of what this process can have. Where other processes have nearly
// everything, such as a plugin with a large state, it is still 128 MiB or a quarter of the limit.
// What the snapshots of plugins need is added to it.
func tightest(limits []Limit, held, snapshots int64) (least Room) {
	for i, l := range limits {
		own := l.Bytes - l.Others
		r := Room{Limit: l, Free: own - held}
		if l.IsShared {
			r.ForSnapshots = snapshots
		}
		r.Reserve = r.ForSnapshots + max((own-r.ForSnapshots)/4, LeastReserve(l.Bytes))
		if i == 0 || r.left() < least.left() {
			least = r
		}
	}
	return least
}

// LeastReserve is the smallest Room.Reserve under a limit.
func LeastReserve(limit int64) int64 { return min(limit/4, 128<<20) }

// mustCollect reports whether to collect garbage, because only that tells how much the process holds.
// What was allocated since the last collection may all be in use, and must not take more than half of
// the reserve. In a shortage, deleted data may have become garbage without any allocation.
func mustCollect(r Room, allocated int64, rested bool) bool {
	return r.Bytes > 0 && (allocated > max(0, r.left())+(r.Reserve-r.ForSnapshots)/2 || r.left() < 0 && rested)
}

// collector is shared by all nodes of a process, as the heap is.
var collector struct {
	sync.Mutex
	restsUntil time.Time
	idle       idleWatch
	releasing  atomic.Bool
}

// Measure returns the room under the tightest limit, or zero if no limit is known. Near the limit it
// may collect garbage first, and wait for that. After [OwnProcess], it also lets an idle process return its garbage.
func Measure() Room {
	collector.Lock()
	defer collector.Unlock()
	u, began := usageNow(), time.Now()
	limits, snapshots := binding(), forSnapshots()
	steer(limits, u, snapshots)
	if owned.Load() && collector.idle.shouldRelease(began, u) && collector.releasing.CompareAndSwap(false, true) {
		go func() {
			defer collector.releasing.Store(false)
			debug.FreeOSMemory()
		}()
	}
	if shared := slices.DeleteFunc(slices.Clone(limits), func(l Limit) bool { return !l.IsShared }); len(shared) > 0 {
		reviewChildren(tightest(shared, u.held, 0).left())
	}
	r := tightest(limits, u.held, snapshots)
	if !mustCollect(r, u.allocated, began.After(collector.restsUntil)) {
		return r
	}
	debug.FreeOSMemory() // other processes under the same limit need the pages back
	collector.restsUntil = time.Now().Add(max(time.Second, 10*time.Since(began)))
	return tightest(binding(), usageNow().held, forSnapshots())
}

// usage is the memory of the Go runtime.
type usage struct {
	held      int64 // the live heap at the last collection, stacks, and the runtime's own data
	allocated int64 // objects beyond that live heap
	unused    int64 // gaps between objects, which no collection returns to the system
	mapped    int64 // all address space that can be written
	resident  int64 // the part of that which is not given back to the system

	everAllocated int64
}

func usageNow() usage {
	s := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}, {Name: "/memory/classes/heap/free:bytes"},
		{Name: "/memory/classes/heap/unused:bytes"}, {Name: "/memory/classes/heap/objects:bytes"}, {Name: "/gc/heap/live:bytes"},
		{Name: "/gc/heap/allocs:bytes"},
	}
	metrics.Read(s)
	at := func(i int) int64 { return int64(s[i].Value.Uint64()) }
	total, released, idle, objects, live := at(0), at(1), at(2)+at(3), at(4), at(5)
	return usage{
		held: total - released - idle - objects + live, allocated: objects - live, unused: at(3), mapped: total, resident: total - released,
		everAllocated: at(6),
	}
}
