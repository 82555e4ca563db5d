package framework

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/internal/files/diskspace"
)

// diskUse measures how much space the node's files need. It measures only when asked,
// and in the background, because a disk that hangs must not delay the caller.
type diskUse struct {
	mu      sync.Mutex
	running chan struct{} // closed when the present measurement has ended; nil if there is none
	last    diskReport
}

type diskReport struct {
	at         time.Time
	known      bool // the fields "free" and "size" are known
	free, size uint64
	replicas   map[engine.UUID]replicaBytes
}

type replicaBytes struct{ log, snapshots, largestSnapshot int64 }

const (
	measureEvery = 15 * time.Second
	measureWait  = 100 * time.Millisecond // how long a caller waits for a measurement
)

// get returns the newest measurement. If that one is old, get first starts another
// measurement and waits for it briefly.
func (d *diskUse) get(n *Node) diskReport {
	if n.cfg.DataDir == "" {
		return diskReport{}
	}
	d.mu.Lock()
	if d.running == nil && time.Since(d.last.at) >= measureEvery {
		d.running = make(chan struct{})
		go func() {
			r := n.measureDisk()
			d.mu.Lock()
			d.last = r
			close(d.running)
			d.running = nil
			d.mu.Unlock()
		}()
	}
	running := d.running
	d.mu.Unlock()
	if running != nil {
		timer := time.NewTimer(measureWait)
		defer timer.Stop()
		select {
		case <-running:
		case <-timer.C:
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.last
}

func (n *Node) measureDisk() diskReport {
	r := diskReport{replicas: map[engine.UUID]replicaBytes{}}
	r.free, r.size, r.known = diskspace.Of(n.cfg.DataDir)
	if f := n.cfg.DiskFaults; f != nil && errors.Is(f.Store(), syscall.ENOSPC) {
		r.free = 0
	}
	for id := range n.table.Load().byID {
		r.replicas[id] = sizeOf(replica.EngineDir(filepath.Join(groupPath(n.cfg.DataDir, id), replicaDir)))
	}
	r.at = time.Now()
	return r
}

// sizeOf adds up an engine's files. Files in a directory whose name begins with "snap"
// count as snapshots, because both engines keep their snapshots there. sizeOf ignores
// files that the engine removes in the meantime.
func sizeOf(dir string) (b replicaBytes) {
	_ = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return nil
		}
		info, err := e.Info()
		if err != nil {
			return nil
		}
		inside := strings.TrimPrefix(path, dir)
		if strings.Contains(filepath.ToSlash(filepath.Dir(inside)), "/snap") {
			b.snapshots += info.Size()
			b.largestSnapshot = max(b.largestSnapshot, info.Size())
		} else {
			b.log += info.Size()
		}
		return nil
	})
	return b
}
