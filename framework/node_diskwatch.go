package framework

import (
	"cmp"
	"context"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// diskWatch is the part of a node that finds out whether its disk is slow or hangs. It makes small
// writes of its own: those of the logs take longer under load, and an idle group makes none.
type diskWatch struct {
	cfg *NodeConfig
	dir *dataDir

	mu    sync.Mutex
	began time.Time        // of the write in progress; zero between two
	took  [3]time.Duration // by the latest writes
}

const (
	probeEvery = 2 * time.Second
	// probeGrace is how long a node that stops waits for a write. One that hangs is left behind.
	probeGrace = time.Second
)

func (w *diskWatch) run(ctx context.Context) {
	if w.dir.volatile {
		return
	}
	for notify.Sleep(ctx, probeEvery) {
		awaitDisk(ctx, w.probe)
	}
}

// awaitDisk calls a function that uses the disk. It returns false if it has left the call behind.
func awaitDisk(ctx context.Context, f func()) bool {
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

// probe ignores errors: the replicas report a disk that refuses writes.
func (w *diskWatch) probe() {
	w.mu.Lock()
	w.began = time.Now()
	w.mu.Unlock()
	if f := w.cfg.DiskFaults; f != nil {
		_ = f.Sync()
	}
	w.dir.writeProbe()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.took, w.began = [3]time.Duration{w.took[1], w.took[2], time.Since(w.began)}, time.Time{}
}

func (d *dataDir) writeProbe() {
	f, err := d.fs.OpenFile(d.join(probeFile), os.O_RDWR|os.O_CREATE)
	if err != nil {
		return
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte("\n"), 0); err == nil {
		_ = f.Sync()
	}
}

func (w *diskWatch) status() service.DiskStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := service.DiskStatus{Sync: slices.Min(w.took[:])}
	if waited := time.Since(w.began); !w.began.IsZero() && waited >= cmp.Or(w.cfg.StallAfter, probeEvery) {
		s.Hangs = waited
	}
	return s
}
