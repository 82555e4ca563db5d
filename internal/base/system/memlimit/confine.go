package memlimit

import (
	"runtime/debug"
	"sync"
	"time"
)

const confineEvery = 50 * time.Millisecond

var confinement struct {
	sync.Mutex
	holders int
	usual   int64 // the runtime's limit without holders
	timer   *time.Timer
}

// Confine makes a plugin collect garbage before it grows into its node's reserve, until the result is called. It is for a
// snapshot or a restore, in which the heap would otherwise grow to twice the size of both copies. The runtime's limit
// follows what the node and other plugins leave, which no fixed GOMEMLIMIT can.
func Confine() (release func()) {
	c := &confinement
	c.Lock()
	defer c.Unlock()
	c.holders++
	if c.holders == 1 {
		c.usual, c.timer = debug.SetMemoryLimit(-1), time.AfterFunc(0, adjustConfinement)
	}
	return func() {
		c.Lock()
		defer c.Unlock()
		c.holders--
		if c.holders == 0 {
			c.timer.Stop()
			debug.SetMemoryLimit(c.usual)
		}
	}
}

func adjustConfinement() {
	c := &confinement
	c.Lock()
	defer c.Unlock()
	if c.holders == 0 {
		return
	}
	if u := usageNow(); u.resident >= 2*smallChild {
		debug.SetMemoryLimit(min(c.usual, share(ofSystem(), u, LeastReserve)))
	}
	c.timer.Reset(confineEvery)
}
