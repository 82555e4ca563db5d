// Package callers lets goroutines that were answered together send their next commands together.
package callers

import (
	"runtime"
	"time"
)

const (
	// waitMax is the longest time for which Await begins new yields.
	waitMax = time.Millisecond
	// Await ends if this many yields in a row bring no command. It is more patient after the first
	// command, because that shows that the callers are running.
	idleBeforeFirst, idleAfterFirst = 20, 100
)

// Await lets other goroutines run until the expected number of commands has arrived, or until no more
// arrive. One batch should hold all of these commands. Otherwise there would be a small batch now, and a
// large one after the next fsync.
//
// One yield is not enough, because the Go scheduler resumes a goroutine after at most 61 others, or at
// once on an idle processor. Await does not sleep. So if nothing else is running, callers that take longer,
// such as clients on the network, delay it only by microseconds.
func Await(expected int, arrived func() int) {
	begin := time.Now()
	for before, left := 0, idleBeforeFirst; left > 0; left-- {
		n := arrived()
		if n >= expected || time.Since(begin) > waitMax {
			return
		}
		if n > before {
			before, left = n, idleAfterFirst
		}
		runtime.Gosched()
	}
}
