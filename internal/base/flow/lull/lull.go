// Package lull tells a cache of recent writes when they have become rare, so that an idle group holds little memory.
package lull

import (
	"sync"
	"time"
)

// KeepBytes is what a cache keeps in a lull. That is more than it got in the last period.
const KeepBytes = 1 << 20

// period is short, so that caches have shrunk when an idle node returns its garbage to the system (package memlimit).
const period = time.Second

// A Watch belongs to one cache. Its timer runs only after KeepBytes have been added.
// It is safe for concurrent use, and needs no closing.
type Watch struct {
	mu      sync.Mutex
	added   int // since the timer was started or, if it does not run, since the last lull
	isArmed bool
}

// Add counts bytes. Another goroutine shrinks the cache after the first period with fewer than KeepBytes.
func (w *Watch) Add(bytes int, cache interface{ Shrink() }) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.added += bytes
	if !w.isArmed && w.added >= KeepBytes {
		w.arm(cache)
	}
}

// arm is called with mu held.
func (w *Watch) arm(cache interface{ Shrink() }) {
	w.added, w.isArmed = 0, true
	time.AfterFunc(period, func() {
		w.mu.Lock()
		if w.added >= KeepBytes {
			w.arm(cache)
			w.mu.Unlock()
			return
		}
		w.added, w.isArmed = 0, false
		w.mu.Unlock()
		cache.Shrink()
	})
}
