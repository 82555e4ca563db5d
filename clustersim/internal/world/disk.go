package world

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// Disk is a computer's disk. It outlives processes.
type Disk struct {
	w *World

	mu  sync.Mutex
	fs  *memfs.FS
	rng *rand.Rand
}

func newDisk(w *World, computer string) *Disk {
	return &Disk{w: w, fs: memfs.New(), rng: plan.Rand(w.Plan.Seed, "disk of "+computer)}
}

// FS returns the files as they are now. The end of a process replaces the result.
func (d *Disk) FS() *memfs.FS {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.fs
}

// attach gives the disk to a new process.
func (d *Disk) attach() storage.FS {
	fs := d.FS()
	fs.Hook(d.before)
	return fs
}

// before is called before each operation of a process.
func (d *Disk) before(op memfs.Op) error {
	if op.Kind == memfs.Sync || op.Kind == memfs.SyncDir {
		d.mu.Lock()
		takes := plan.Between(d.rng, d.w.Plan.Setup.Sync/2, d.w.Plan.Setup.Sync*2)
		d.mu.Unlock()
		time.Sleep(takes)
	}
	return nil
}

// detach takes the disk from a process that has ended.
func (d *Disk) detach(powerCut bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fs.Detach()
	if powerCut {
		d.fs = d.fs.Crash(d.rng)
	} else {
		d.fs = d.fs.Clone()
	}
}
