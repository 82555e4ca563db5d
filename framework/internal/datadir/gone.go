package datadir

import (
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage"
)

// Presence notices that a directory was deleted, replaced or unmounted while this process held its lock. From then on,
// no record is written: a restart would take an identity without its replicas for a node that has never voted.
// It is safe for concurrent use.
type Presence struct {
	mu   sync.Mutex
	dir  *Dir  // nil until it is locked
	lock any   // Dir.held
	gone error // reset only by the next Lock
}

func (p *Presence) watch(d *Dir) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d.fs == storage.OS {
		p.dir, p.lock, p.gone = d, d.held, nil
	}
}

func (p *Presence) load() (d *Dir, lock any, gone error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.dir, p.lock, p.gone
}

// IsWatched reports whether the directory was locked on the real file system, where other processes can delete it.
func (p *Presence) IsWatched() bool {
	d, _, _ := p.load()
	return d != nil
}

// Gone returns what Check has found. It does not use the disk.
func (p *Presence) Gone() error {
	_, _, gone := p.load()
	return gone
}

// Check returns an error that matches storage.ErrGone once the directory is gone.
func (p *Presence) Check() error {
	d, lock, gone := p.load()
	if d == nil || gone != nil || storage.CheckName(lock, d.join(lockFile)) == nil {
		return gone
	}
	if isMissing(d.join(lockFile)) && !isMissing(d.join(nodeFile)) {
		return nil // somebody has merely taken the lock file for a stale one
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.gone == nil {
		p.gone = storage.Gone("the data directory " + d.path)
		d.log.Error("all replicas stop, and keep their state in memory: see 'diarchy explain files-gone' before you restart this node", "err", p.gone)
	}
	return p.gone
}

// CheckReplica is Check for the directory of a replica that has been opened.
func (p *Presence) CheckReplica(id engine.UUID) error {
	d, _, gone := p.load()
	if d == nil || !isMissing(d.replicaPath(id)) {
		return gone
	}
	if err := p.Check(); err != nil {
		return err
	}
	return storage.Gone(d.replicaPath(id))
}

func isMissing(path string) bool {
	_, err := storage.OS.Stat(path)
	return storage.IsMissing(err)
}

// writeJSON replaces a record, unless the directory is gone.
func writeJSON(d *Dir, path string, v any) error {
	if err := d.Presence.Check(); err != nil {
		return err
	}
	return storage.WriteJSON(d.fs, path, v)
}
