package resources

import (
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/health"
)

// use is the latest measurement of the replicas' files.
type use struct {
	mu      sync.Mutex
	running chan struct{} // closed when the present measurement has ended; nil if there is none
	last    Use
}

// Use is how much of the disk is used, and by which replicas.
type Use struct {
	at         time.Time
	Known      bool // Free and Size are known
	Free, Size uint64
	Replicas   map[engine.UUID]health.Files
}

const (
	measureEvery = 15 * time.Second
	measureWait  = 100 * time.Millisecond // how long a caller waits for a measurement
)

// Use returns the newest measurement. If that one is old, it first starts another one and waits for it
// briefly: a disk that hangs must not delay the caller.
func (r *Watch) Use() Use {
	if running := r.renewUse(); running != nil {
		timer := time.NewTimer(measureWait)
		defer timer.Stop()
		select {
		case <-running:
		case <-timer.C:
		}
	}
	return r.use.latest()
}

// FileBytes returns the size of a replica's log and snapshots, or 0 if that was not measured lately. It never
// waits, but starts a measurement for the next call.
func (r *Watch) FileBytes(group engine.UUID) int64 {
	r.renewUse()
	last := r.use.latest()
	if time.Since(last.at) > 2*measureEvery {
		return 0
	}
	return int64(last.Replicas[group].Log + last.Replicas[group].Snapshots)
}

func (u *use) latest() Use {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.last
}

// renewUse starts a measurement if the last is old. It returns the channel of the one that is running, or nil.
func (r *Watch) renewUse() <-chan struct{} {
	u := &r.use
	u.mu.Lock()
	defer u.mu.Unlock()
	if !r.cfg.Dir.Volatile && u.running == nil && time.Since(u.last.at) >= measureEvery {
		u.running = make(chan struct{})
		go func() {
			now := r.measureUse()
			u.mu.Lock()
			u.last = now
			close(u.running)
			u.running = nil
			u.mu.Unlock()
		}()
	}
	return u.running
}

func (r *Watch) measureUse() Use {
	u := Use{Replicas: map[engine.UUID]health.Files{}}
	u.Free, u.Size, u.Known = r.cfg.Dir.Space(r.cfg.DiskFaults)
	for id := range r.cfg.Replicas.IDs() {
		u.Replicas[id] = r.cfg.Dir.SizeOf(id)
	}
	u.at = time.Now()
	return u
}
