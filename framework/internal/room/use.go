package room

import (
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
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
	u := &r.use
	if r.cfg.Dir.Volatile {
		return Use{}
	}
	u.mu.Lock()
	if u.running == nil && time.Since(u.last.at) >= measureEvery {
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
	running := u.running
	u.mu.Unlock()
	if running != nil {
		timer := time.NewTimer(measureWait)
		defer timer.Stop()
		select {
		case <-running:
		case <-timer.C:
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.last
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
