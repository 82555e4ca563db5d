// Package memlimit finds out how much memory this process may use. It asks the Go runtime for
// GOMEMLIMIT, and on Linux the kernel for the limits of the process, of its control groups and of
// the computer. It decides nothing.
package memlimit

import (
	"math"
	"runtime/debug"
)

// A Limit is one bound on the memory of this process.
type Limit struct {
	// Name is what an operator raises to get more, such as "GOMEMLIMIT".
	Name  string
	Bytes int64
	// Others is how much of Bytes the Go runtime of this process cannot have at present, mostly
	// because other processes use it. Cached files do not count, because the kernel drops them.
	Others int64
}

// All returns the limits that hold now. On Linux it reads a few small files.
func All() []Limit {
	limits := ofSystem()
	if n := debug.SetMemoryLimit(-1); n != math.MaxInt64 {
		limits = append(limits, Limit{Name: "GOMEMLIMIT", Bytes: n})
	}
	return limits
}

// Bytes returns the lowest limit, or 0 if none is known.
func Bytes() (lowest int64) {
	for _, l := range All() {
		if lowest == 0 || l.Bytes < lowest {
			lowest = l.Bytes
		}
	}
	return lowest
}
