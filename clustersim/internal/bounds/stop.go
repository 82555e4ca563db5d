package bounds

import (
	"fmt"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/world"
)

// lingering is how long a goroutine or a socket may outlive its node: gossip does not wait for an
// exchange with another node, which has a time limit of 10 s.
const lingering = 15 * time.Second

// cutShort is when an agent stops waiting for its parts.
const cutShort = 30 * time.Second

// Stop stops the nodes one after the other, so the last ones have no quorum. Each must succeed. Then
// nothing may be left of any process that has stopped gracefully, now or earlier: a node inside a Go
// program has no end of the process to clean up after it.
func Stop(w *world.World) {
	for _, c := range w.Computers {
		c.Disable()
	}
	for _, p := range running(w) {
		began := time.Now()
		err := p.StopAnd(func() {
			if took := time.Since(began); took >= cutShort {
				w.Fail(Stops, "%s has needed %v", p, took.Round(time.Millisecond))
			} else if !within(lingering, func() bool { return handles(p) == "" }) {
				w.Fail(LeavesNone, "%v after its stop, %s has %s", lingering, p, handles(p))
			}
		})
		if err != nil {
			w.Fail(Stops, "%s, after %v: %v", p, time.Since(began).Round(time.Millisecond), err)
		}
	}
	var wrong string
	if !within(lingering, func() bool { wrong = leftover(w); return wrong == "" }) {
		w.Fail(LeavesNone, "%v after the last stop, %s", lingering, wrong)
	}
}

func handles(p *world.Process) string {
	if open := p.Net().Sockets(); len(open) > 0 {
		return fmt.Sprintf("the sockets %v", open)
	}
	if open := p.OpenFiles(); len(open) > 0 {
		return fmt.Sprintf("the open files %v", open)
	}
	return ""
}

func leftover(w *world.World) string {
	goroutines := world.AllGoroutines()
	for _, c := range w.Computers {
		for _, p := range c.Stopped() {
			if left := goroutines[p.String()]; len(left) > 0 {
				return fmt.Sprintf("%s has %s", p, listed(left))
			}
			if left := handles(p); left != "" {
				return fmt.Sprintf("%s has %s", p, left)
			}
		}
	}
	return ""
}
