package resources

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/flow/stall"
	"github.com/diarchy/diarchy/storage"
)

// probe finds out whether the disk is slow, hangs or fails. It makes small writes of its own: those of the logs
// take longer under load, and an idle group makes none.
type probe struct {
	mu     sync.Mutex
	began  time.Time // of the write in progress; zero between two
	writes stall.Meter
	err    error // of the last write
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

func (r *Watch) writeProbe() {
	p := &r.probe
	p.mu.Lock()
	p.began = time.Now()
	p.mu.Unlock()
	var err error
	if f := r.cfg.DiskFaults; f != nil {
		err = f.Sync()
	}
	err = cmp.Or(err, r.cfg.Dir.WriteProbe())
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writes.Observe(time.Since(p.began))
	p.began, p.err = time.Time{}, err
}

// DiskErr returns why the data directory takes no writes, or nil. A full disk is no error, but a shortage.
func (r *Watch) DiskErr() error {
	p := &r.probe
	p.mu.Lock()
	defer p.mu.Unlock()
	if storage.IsFull(p.err) {
		return r.cfg.Dir.Presence.Gone()
	}
	return cmp.Or(r.cfg.Dir.Presence.Gone(), p.err)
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
