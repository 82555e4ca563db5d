// Package memlimit finds out how much memory this process may use. It asks the Go runtime for
// GOMEMLIMIT, and on Linux the kernel for the limits of the process, of its control groups and of
// the computer. gauge.go measures how much of that is left.
package memlimit

import (
	"math"
	"os"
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
}

// All returns the limits that hold now. On Linux it reads a few small files.
func All() []Limit {
	limits := ofSystem()
	if n := debug.SetMemoryLimit(-1); n != math.MaxInt64 && n != told.Load() {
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

// told is what TellRuntime has set. It is no limit of its own.
var told atomic.Int64

// TellRuntime makes Go collect garbage before the process reaches its lowest limit, unless GOMEMLIMIT
// is set. Otherwise the heap grows to twice the data in it. Only a program may call it, no library.
func TellRuntime() {
	if n := Bytes() / 100 * 85; n > 0 && os.Getenv("GOMEMLIMIT") == "" {
		told.Store(n)
		debug.SetMemoryLimit(n)
	}
}
