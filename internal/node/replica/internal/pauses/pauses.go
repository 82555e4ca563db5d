// Package pauses remembers when a replica has executed no commands, and why. It explains slow requests afterwards.
package pauses

import (
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

const (
	// shortest is the least time that counts as a pause, so that routine work neither hides nor displaces a real cause.
	shortest = 5 * time.Millisecond
	keptMax  = 32
)

// A History has the open pauses, at most one for each cause, and the newest that have ended. The zero value is ready,
// and it is safe for concurrent use.
type History struct {
	mu     sync.Mutex
	pauses []pause // in the order of their beginnings
}

type pause struct {
	cause        service.PauseCause
	began, ended time.Time
}

func (p pause) isOpen() bool { return p.ended.IsZero() }

// Begin opens a pause, unless one with this cause is open.
func (h *History) Begin(cause service.PauseCause) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.open(cause) < 0 {
		h.pauses = append(h.pauses, pause{cause: cause, began: time.Now()})
	}
}

// End ends the open pause with this cause, if there is one.
func (h *History) End(cause service.PauseCause) {
	h.mu.Lock()
	defer h.mu.Unlock()
	i := h.open(cause)
	if i < 0 {
		return
	}
	p := &h.pauses[i]
	p.ended = time.Now()
	if p.ended.Sub(p.began) < shortest {
		h.pauses = slices.Delete(h.pauses, i, i+1)
	} else if len(h.pauses) > keptMax {
		oldest := slices.IndexFunc(h.pauses, func(p pause) bool { return !p.isOpen() })
		h.pauses = slices.Delete(h.pauses, oldest, oldest+1)
	}
}

func (h *History) open(cause service.PauseCause) int {
	return slices.IndexFunc(h.pauses, func(p pause) bool { return p.cause == cause && p.isOpen() })
}

// Within returns the cause that has taken most of the given time up to now. Of equal ones it returns the first.
func (h *History) Within(last time.Duration, causes ...service.PauseCause) (longest service.Pause) {
	if last < shortest {
		return longest
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	for _, cause := range causes {
		var took time.Duration
		for _, p := range h.pauses {
			if p.cause == cause {
				took += p.overlap(now, last)
			}
		}
		if took >= shortest && took > longest.Took {
			longest = service.Pause{Cause: cause, Took: took}
		}
	}
	return longest
}

func (p pause) overlap(now time.Time, last time.Duration) time.Duration {
	took := min(last, now.Sub(p.began))
	if !p.isOpen() {
		took -= now.Sub(p.ended)
	}
	return max(0, took)
}
