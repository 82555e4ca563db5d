package room

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/flow/stall"
)

// probe finds out whether the disk is slow or hangs. It makes small writes of its own: those of the logs
// take longer under load, and an idle group makes none.
type probe struct {
	mu     sync.Mutex
	began  time.Time // of the write in progress; zero between two
	writes stall.Meter
}

const (
	probeEvery = 2 * time.Second
	// probeGrace is how long a node that stops waits for a write. One that hangs is left behind.
	probeGrace = time.Second
)

// ProbeDisk times small writes until ctx ends.
func (r *Watch) ProbeDisk(ctx context.Context) {
	for !r.cfg.Dir.Volatile && notify.Sleep(ctx, probeEvery) {
		AwaitDisk(ctx, r.writeProbe)
	}
}

// AwaitDisk calls a function that uses the disk. It returns false if it has left the call behind.
func AwaitDisk(ctx context.Context, f func()) bool {
	done := make(chan struct{})
	go func() { defer close(done); f() }()
	select {
	case <-done:
	case <-ctx.Done():
		select {
		case <-done:
		case <-time.After(probeGrace):
			return false
		}
	}
	return true
}

// writeProbe ignores errors: the replicas report a disk that refuses writes.
func (r *Watch) writeProbe() {
	p := &r.probe
	p.mu.Lock()
	p.began = time.Now()
	p.mu.Unlock()
	if f := r.cfg.DiskFaults; f != nil {
		_ = f.Sync()
	}
	r.cfg.Dir.WriteProbe()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writes.Observe(time.Since(p.began))
	p.began = time.Time{}
}

// DiskStatus implements GroupConfig.Disk.
func (r *Watch) DiskStatus() service.DiskStatus {
	p := &r.probe
	p.mu.Lock()
	defer p.mu.Unlock()
	s := service.DiskStatus{Sync: p.writes.Shortest()}
	if waited := time.Since(p.began); !p.began.IsZero() && waited >= p.writes.Limit(cmp.Or(r.cfg.StallAfter, probeEvery)) {
		s.Hangs = waited
	}
	return s
}
