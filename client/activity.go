package client

import (
	"sync"
	"sync/atomic"
	"time"
)

// suspendedAfter is the longest gap in a running client's activity. It renews its node list far more often.
const suspendedAfter = 30 * time.Second

// An epoch is a period in which the client has run without a suspension. During a suspension the process may have been
// cloned, and the network may have forgotten its connections. So new commands use no connection or implicit session
// of an earlier epoch.
type epoch uint32

// activity detects suspensions. It is safe for concurrent use.
type activity struct {
	mu   sync.Mutex // for changing last
	last atomic.Pointer[moment]
}

type moment struct {
	epoch epoch
	at    time.Time
	wall  time.Time // without the monotonic clock, which may stand still on a frozen host
}

func (m *moment) age(now time.Time) time.Duration { return max(now.Sub(m.at), now.Sub(m.wall)) }

// note records that the client runs, and returns the current epoch.
func (a *activity) note() epoch {
	if last := a.last.Load(); last != nil && last.age(time.Now()) < time.Second {
		return last.epoch
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	next := &moment{at: now, wall: now.Round(0)}
	if last := a.last.Load(); last != nil {
		next.epoch = last.epoch
		if last.age(now) >= suspendedAfter {
			next.epoch++
		}
	}
	a.last.Store(next)
	return next.epoch
}
