package vsrengine

import (
	"sync"
	"sync/atomic"
	"time"
)

// clock counts a node's ticks. The hub sleeps for several ticks at once, because waking up
// costs an idle node more than anything else.
type clock struct {
	ticks atomic.Uint64

	mu   sync.Mutex
	at   time.Time // when the last counted tick ended
	left int       // ticks until the hub wakes up
}

// advance counts the ticks that have passed. If the hub wakes up late, for example after a pause
// of the process, the ticks that it has missed are not counted. Otherwise a peer would seem silent
// although its messages are only waiting to be read.
func (c *clock) advance() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := min(int(time.Since(c.at)/tick), c.left)
	c.at, c.left = c.at.Add(time.Duration(n)*tick), c.left-n
	return c.ticks.Add(uint64(n))
}

// sleep returns the time until n ticks have passed. Only the hub calls it.
func (c *clock) sleep(n int) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	since := now.Sub(c.at)
	if since > tick {
		since = 0
	}
	// Ticks end when the time of day reaches a multiple of the tick, so that the nodes of a
	// computer wake up together.
	since += roundedMod(now.UnixNano() - int64(since))
	c.at, c.left = now.Add(-since), n
	return time.Duration(n)*tick - since
}

// roundedMod returns the distance from the nearest multiple of a tick. It is negative before
// the multiple.
func roundedMod(t int64) time.Duration {
	return time.Duration((t+int64(tick/2))%int64(tick)) - tick/2
}

// untilShared returns the ticks until the time of day reaches the next multiple of n ticks.
func (c *clock) untilShared(n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	at := now.UnixNano() - int64(now.Sub(c.at)) + int64(tick/2)
	return n - int(at/int64(tick)%int64(n))
}

const (
	// ticksTogether is the longest sleep while a replica needs ticks. It is small, because the
	// clock stands still during the sleep. A message that arrives during the sleep is recorded with
	// the tick at which the sleep began. After the sleep, the message therefore seems older than it
	// is, by up to this number of ticks.
	ticksTogether = 2
	// beatTicks is the interval of the beats that replace the heartbeats of resting groups.
	beatTicks = 5
	// sweepTicks is the interval at which the hub checks all replicas: it wakes those whose rest
	// is over, and looks for loops that hang.
	sweepTicks = 50
	// restTicks is the longest rest. After it, the group exchanges heartbeats. Usually a rest ends
	// earlier, by a message to the members. The limit is for the case that this message is lost.
	restTicks = 3000
)

// run is the hub's goroutine that watches the clock. After each sleep it calls the method "pass".
func (h *hub) run() {
	t := time.NewTimer(h.clock.sleep(1))
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-h.awoken:
		case <-h.Context().Done():
			return
		}
		t.Reset(h.clock.sleep(h.pass(h.clock.advance())))
	}
}

// pass wakes the replicas that are due, and sends the beats. It returns the number of ticks
// until the next call.
func (h *hub) pass(now uint64) int {
	next, silent := h.beat(now)
	sweep := now >= h.sweepAt
	if sweep {
		h.sweepAt = now + sweepTicks
	}
	if next = min(next, int(h.sweepAt-now)); silent {
		next = min(next, ticksTogether)
	}
	h.wakes.freeOldSlots(now)
	h.ticked = h.appendAwake(h.ticked[:0])
	for _, e := range h.ticked {
		next = min(next, ticksTogether, e.onTicks(now))
	}
	clear(h.ticked)
	if !sweep && !silent {
		return next
	}
	for _, e := range h.replicas() {
		if sweep {
			e.checkLoop()
		}
		if now >= e.due.Load() || silent && e.missesBeats() {
			h.wakes.add(e)
		}
	}
	return next
}

// beat sends a beat to every node that shares resting groups with this one. It returns the
// ticks until the next beat, and whether such a node has been silent for more than two intervals.
func (h *hub) beat(now uint64) (next int, silent bool) {
	due := now >= h.beatAt
	if due {
		h.beatAt = now + uint64(h.clock.untilShared(beatTicks))
	}
	next = sweepTicks
	h.links.Range(func(_, v any) bool {
		l := v.(*link)
		if l.resting.Load() == 0 {
			return true
		}
		next = int(h.beatAt - now)
		silent = silent || l.isSilent()
		if due {
			l.control.beat()
		}
		return true
	})
	return next, silent
}
