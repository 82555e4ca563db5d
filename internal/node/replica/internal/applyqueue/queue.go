package applyqueue

import (
	"errors"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// A Queue holds the committed entries and the jobs for an applier of type A. It is safe for concurrent use.
//
// Invariants:
//   - The entries follow the applier's position without a gap. They are committed, and have "bytes" bytes, at most "max".
//   - When an entry is dropped, "behind" is set. Later entries are then dropped too, until the applier has read all
//     committed entries from the log.
type Queue[A any] struct {
	mu      sync.Mutex
	entries []engine.Entry
	bytes   int
	max     int
	behind  bool
	through engine.Position // entries up to this position are committed
	install engine.Position // the newest snapshot announced by the engine
	jobs    []func(*A)      // run by the applier between two batches
	closed  bool            // the applier is gone
	wake    chan struct{}
	// gathering is set while the applier waits for more entries (see StartGathering). Then
	// new entries do not wake it.
	gathering bool
	large     bool // the entries include an announcement of at least ManyEntries entries
}

// Taken is what the applier has taken out of a Queue.
type Taken[A any] struct {
	Entries   []engine.Entry
	Behind    bool            // entries were dropped, and must be read from the log
	Through   engine.Position // the log is committed up to here
	Installed engine.Position // of the newest snapshot that the engine has installed
	Jobs      []func(*A)
}

const (
	gatherBytesMax = 1 << 20 // gathering ends when the queued entries have this many bytes
	// ManyEntries is the size of an announcement that ends gathering. So many entries are worth waking the applier.
	// A follower often has time for them, because it learns of a commit with the next batch, and then waits for its disk.
	ManyEntries = 128
)

// New returns a queue that holds entries of up to so many bytes.
func New[A any](maxBytes int) *Queue[A] {
	return &Queue[A]{max: maxBytes, wake: make(chan struct{}, 1)}
}

// Announce adds committed entries. It returns true if it has not woken the applier, because
// the applier gathers entries.
func (q *Queue[A]) Announce(entries []engine.Entry, through engine.Position) (gathering bool) {
	q.mu.Lock()
	q.through = max(q.through, through)
	if !q.behind {
		bytes := 0
		for i := range entries {
			bytes += len(entries[i].Data) + service.EntryOverhead
		}
		if q.bytes+bytes <= q.max {
			q.entries = append(q.entries, entries...)
			q.bytes += bytes
			q.large = q.large || len(entries) >= ManyEntries
		} else {
			q.behind = true
		}
	}
	gathering = q.gathering && !q.behind && q.mayGather()
	q.mu.Unlock()
	if !gathering {
		q.Notify()
	}
	return gathering
}

// AnnounceInstall records that the engine has installed a snapshot.
func (q *Queue[A]) AnnounceInstall(at engine.Position) {
	q.mu.Lock()
	q.install = max(q.install, at)
	q.through = max(q.through, at)
	q.mu.Unlock()
	q.Notify()
}

// Do makes the applier's goroutine run f. If that goroutine has ended, f(nil) is called
// instead.
func (q *Queue[A]) Do(f func(*A)) {
	q.mu.Lock()
	if q.closed {
		q.mu.Unlock()
		f(nil)
		return
	}
	q.jobs = append(q.jobs, f)
	q.mu.Unlock()
	q.Notify()
}

// Close ends the queue and returns the jobs that were not run.
func (q *Queue[A]) Close() []func(*A) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed, q.behind = true, true
	q.entries, q.bytes = nil, 0
	jobs := q.jobs
	q.jobs = nil
	return jobs
}

// Notify wakes the applier, or keeps it from going to sleep.
func (q *Queue[A]) Notify() { notify.Poke(q.wake) }

// Wake returns the channel on which the applier waits. It buffers one signal.
func (q *Queue[A]) Wake() <-chan struct{} { return q.wake }

// Take empties the queue. The queue reuses the given slice for the next entries.
func (q *Queue[A]) Take(spare []engine.Entry) Taken[A] {
	q.mu.Lock()
	defer q.mu.Unlock()
	t := Taken[A]{Entries: q.entries, Behind: q.behind, Through: q.through, Installed: q.install, Jobs: q.jobs}
	q.entries, q.bytes, q.jobs = spare[:0], 0, nil
	q.gathering, q.large = false, false
	return t
}

// TakeJobs removes the jobs, and leaves the entries.
func (q *Queue[A]) TakeJobs() []func(*A) {
	q.mu.Lock()
	defer q.mu.Unlock()
	jobs := q.jobs
	q.jobs = nil
	return jobs
}

// EndBehind lets the queue accept entries again, if the applier has applied everything
// committed.
func (q *Queue[A]) EndBehind(at engine.Position) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if at < q.through {
		return false
	}
	q.behind = false
	return true
}

// FallBehind empties the queue and makes the applier read from the log, because the
// applier's position has changed.
func (q *Queue[A]) FallBehind() {
	q.mu.Lock()
	q.behind = true
	q.entries, q.bytes = nil, 0
	q.mu.Unlock()
}

// Installed is the position of the newest snapshot that the engine has announced.
func (q *Queue[A]) Installed() engine.Position {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.install
}

// Committed is the position up to which the log is known to be committed.
func (q *Queue[A]) Committed() engine.Position {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.through
}

// StartGathering begins a time in which new entries do not wake the applier (see
// Announce). It returns false if the applier has other work, or many entries already.
func (q *Queue[A]) StartGathering() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.gathering = !q.behind && len(q.jobs) == 0 && q.mayGather()
	return q.gathering
}

// mayGather reports whether the waiting entries are few enough to wait longer. The caller holds mu.
func (q *Queue[A]) mayGather() bool { return !q.large && q.bytes < min(gatherBytesMax, q.max/4) }

// EndGathering wakes the applier if it gathers entries.
func (q *Queue[A]) EndGathering() {
	q.mu.Lock()
	gathering := q.gathering
	q.gathering = false
	q.mu.Unlock()
	if gathering {
		q.Notify()
	}
}

// Verify returns the first invariant that does not hold.
func (q *Queue[A]) Verify() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	var last engine.Position
	bytes := 0
	for i := range q.entries {
		e := &q.entries[i]
		if e.Position <= last || e.Position > q.through {
			return errors.New("an entry is out of order, or not committed")
		}
		last, bytes = e.Position, bytes+len(e.Data)+service.EntryOverhead
	}
	if bytes != q.bytes || bytes > q.max {
		return errors.New("the bytes are miscounted, or over the limit")
	}
	return nil
}
