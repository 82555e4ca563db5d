// Package memlimit finds out how much memory this process may use. It asks the Go runtime for
// GOMEMLIMIT, and on Linux the kernel for the limits of the process, of its control groups and of
// the computer. gauge.go measures how much of that is left, and child.go what the snapshots of plugins need.
package memlimit

import (
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"sync/atomic"
)

// A Limit is one bound on the memory of this process.
type Limit struct {
	// Name is what an operator raises to get more, such as "GOMEMLIMIT".
	Name  string
	Bytes int64
	// Others is how much of Bytes other processes use at present, or this one outside of the Go
	// runtime. Cached files do not count, because the kernel drops them.
	Others int64
	// IsShared says that the processes which this one starts draw on the same bytes.
	IsShared bool
}

// All returns the limits that hold now. On Linux it reads a few small files.
func All() []Limit {
	limits := ofSystem()
	if n := debug.SetMemoryLimit(-1); n != math.MaxInt64 && !steers.Load() {
		limits = append(limits, Limit{Name: "GOMEMLIMIT", Bytes: n})
	}
	return limits
}

// Bytes returns the lowest limit, or 0 if none is known.
func Bytes() int64 { return lowest(All()) }

// OfSystem is like Bytes, but leaves out GOMEMLIMIT. So it holds for the processes that this one starts, too.
func OfSystem() int64 { return lowest(ofSystem()) }

func lowest(limits []Limit) (bytes int64) {
	for _, l := range limits {
		if bytes == 0 || l.Bytes < bytes {
			bytes = l.Bytes
		}
	}
	return bytes
}

var (
	owned  atomic.Bool // OwnProcess was called
	steers atomic.Bool // this package sets the runtime's limit, which is then no limit of its own
)

// OwnProcess says that the process is there for its node alone. Only a program may call it, no library.
//
// If GOMEMLIMIT is set, it then counts for [Measure]. If not, Go is made to collect garbage before the
// process reaches its lowest limit: otherwise the heap grows to twice the data in it.
//
// On a single CPU, it lets Go run two threads, as Go does under a CPU quota. Near a limit, the kernel evicts the node's
// code. With one thread, every goroutine's page fault would also stop the one that must kill a growing plugin in time.
func OwnProcess() {
	if runtime.NumCPU() == 1 && os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(2)
	}
	owned.Store(true)
	steers.Store(os.Getenv("GOMEMLIMIT") == "")
	steer(ofSystem(), usageNow(), 0)
}

// steer makes the runtime's limit follow the given ones, which an operator can change at any time.
// The node's garbage must leave so many bytes for a plugin's snapshot, and enough of the reserve that no plugin is killed.
func steer(limits []Limit, u usage, snapshots int64) {
	beside := share(limits, u, func(limit int64) int64 { return snapshots + LeastReserve(limit)/8*5 })
	if n := min(lowest(limits)/100*85, beside, belowAddressLimits(limits, u)) &^ (1<<20 - 1); steers.Load() && n > 0 && n != debug.SetMemoryLimit(-1) {
		debug.SetMemoryLimit(n)
	}
}

// share returns a limit for the runtime: what other processes leave of the shared limits, less what must stay free of each.
// It always allows some garbage, or the collector would run all the time.
func share(limits []Limit, u usage, keptFree func(limit int64) int64) int64 {
	least := int64(math.MaxInt64)
	for _, l := range limits {
		if l.IsShared {
			least = min(least, l.Bytes-l.Others-keptFree(l.Bytes))
		}
	}
	return max(least, u.withSomeGarbage())
}

func (u usage) withSomeGarbage() int64 { return u.held + u.unused + u.held/16 + 16<<20 }

// belowAddressLimits returns a limit for the runtime under those that count address space. The runtime never gives that
// back, and a large object does not fit into the gaps that others have left. So more must stay free than of real memory.
func belowAddressLimits(limits []Limit, u usage) int64 {
	const keptFree = 192 << 20 // six of the largest commands
	least := int64(math.MaxInt64)
	for _, l := range limits {
		if !l.IsShared {
			least = min(least, l.Bytes-min(keptFree, l.Bytes/2))
		}
	}
	return max(least, u.withSomeGarbage())
}

// binding returns the limits that can cause a shortage. GOMEMLIMIT is soft: a program with a node
// inside may exceed it on purpose.
func binding() []Limit {
	if owned.Load() {
		return All()
	}
	return ofSystem()
}
