package replica

import (
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// ring passes committed entries from the engine to the applier. The engine never
// waits: entries over the byte limit are dropped, and the applier reads them from the
// engine's log.
//
// Invariants:
//   - The entries follow the applier's position without a gap. They are committed, and have "bytes" bytes, at most "max".
//   - When an entry is dropped, the field "behind" is set. Later entries are then dropped
//     too, until the applier has read all committed entries from the log.
type ring struct {
	mu      sync.Mutex
	entries []engine.Entry
	bytes   int
	max     int
	behind  bool
	through engine.Position  // entries up to this position are committed
	install engine.Position  // the newest snapshot announced by the engine
	jobs    []func(*applier) // run by the applier between two batches
	closed  bool             // the applier is gone
	wake    chan struct{}
	// gathering is set while the applier waits for more entries (see applier.gather). Then
	// new entries do not wake it.
	gathering bool
	large     bool // the entries include an announcement of at least manyEntries entries
}

// taken is the content of the ring that the applier took out.
type taken struct {
	entries []engine.Entry
	behind  bool
	through engine.Position
	install engine.Position
	jobs    []func(*applier)
}

func newRing(maxBytes int) *ring {
	return &ring{max: maxBytes, wake: make(chan struct{}, 1)}
}

// announce adds committed entries. It returns true if it has not woken the applier, because
// the applier gathers entries.
func (r *ring) announce(entries []engine.Entry, through engine.Position) (gathering bool) {
	r.mu.Lock()
	r.through = max(r.through, through)
	if !r.behind {
		bytes := 0
		for i := range entries {
			bytes += len(entries[i].Data) + service.EntryOverhead
		}
		if r.bytes+bytes <= r.max {
			r.entries = append(r.entries, entries...)
			r.bytes += bytes
			r.large = r.large || len(entries) >= manyEntries
		} else {
			r.behind = true
		}
	}
	gathering = r.gathering && !r.behind && r.mayGather()
	r.mu.Unlock()
	if !gathering {
		r.notify()
	}
	return gathering
}

func (r *ring) announceInstall(at engine.Position) {
	r.mu.Lock()
	r.install = max(r.install, at)
	r.through = max(r.through, at)
	r.mu.Unlock()
	r.notify()
}

// do makes the applier's goroutine run f. If that goroutine has ended, f(nil) is called
// instead.
func (r *ring) do(f func(*applier)) {
	r.mu.Lock()
	if r.closed {
		r.mu.Unlock()
		f(nil)
		return
	}
	r.jobs = append(r.jobs, f)
	r.mu.Unlock()
	r.notify()
}

// close ends the ring and returns the jobs that were not run.
func (r *ring) close() []func(*applier) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed, r.behind = true, true
	r.entries, r.bytes = nil, 0
	jobs := r.jobs
	r.jobs = nil
	return jobs
}

func (r *ring) notify() { notify.Poke(r.wake) }

// take empties the ring. The ring reuses the given slice for the next entries.
func (r *ring) take(spare []engine.Entry) taken {
	r.mu.Lock()
	defer r.mu.Unlock()
	t := taken{entries: r.entries, behind: r.behind, through: r.through, install: r.install, jobs: r.jobs}
	r.entries, r.bytes, r.jobs = spare[:0], 0, nil
	r.gathering, r.large = false, false
	return t
}

func (r *ring) takeJobs() []func(*applier) {
	r.mu.Lock()
	defer r.mu.Unlock()
	jobs := r.jobs
	r.jobs = nil
	return jobs
}

// endBehind lets the ring accept entries again, if the applier has applied everything
// committed.
func (r *ring) endBehind(at engine.Position) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if at < r.through {
		return false
	}
	r.behind = false
	return true
}

// fallBehind empties the ring and makes the applier read from the log, because the
// applier's position has changed.
func (r *ring) fallBehind() {
	r.mu.Lock()
	r.behind = true
	r.entries, r.bytes = nil, 0
	r.mu.Unlock()
}

// installed is the position of the newest snapshot that the engine has announced.
func (r *ring) installed() engine.Position {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.install
}

func (r *ring) committed() engine.Position {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.through
}
