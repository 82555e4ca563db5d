package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/storage/sharedlog"
)

// SharedLogConfig is what a node's shared log needs besides the directory.
type SharedLogConfig struct {
	Engines    map[string]engine.Driver
	DiskFaults *engine.DiskFaults // may be nil
	Allowed    func() bool        // reports whether node.json has the log's feature level
}

// NewSharedLog returns the shared log of a directory. Open it while the directory is locked, and before any replica.
func NewSharedLog(d *Dir, c SharedLogConfig) *sharedlog.Log {
	conf := sharedlog.Config{
		FS: d.fs, Dir: d.path, Logger: d.log,
		Allowed: func() bool { return d.Presence.Check() == nil && (c.Allowed == nil || c.Allowed()) },
		Apply:   func(b *sharedlog.Backlog) error { return backlog{b, d, c.Engines}.applyToAll() },
		Free: func() (uint64, bool) {
			free, _, known := d.Space(c.DiskFaults)
			return free, known
		},
	}
	if c.DiskFaults != nil {
		conf.Faults = c.DiskFaults
	}
	if disk, ok := d.fs.(interface{ SimulatedSharedLog() (int64, int) }); ok { // clustersim has few groups and little data
		conf.FileBytes, conf.ActiveMin = disk.SimulatedSharedLog()
	}
	d.sharedLog = sharedlog.New(conf)
	return d.sharedLog
}

// backlog is a backlog of the shared log, with the engines that can apply it.
type backlog struct {
	writes  *sharedlog.Backlog
	dir     *Dir
	engines map[string]engine.Driver
}

// appliersMax is the number of replicas to which a backlog is applied at the same time.
const appliersMax = 8

// applyToAll applies the backlog to every replica, also to those that are set aside or will not be opened.
func (b backlog) applyToAll() error {
	entries, err := b.dir.fs.List(b.dir.join(groupsDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	errs, slots := make([]error, len(entries)), make(chan struct{}, appliersMax)
	var all sync.WaitGroup
	for i, e := range entries {
		if strings.HasSuffix(e.Name(), discardedSuffix) {
			continue
		}
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			errs[i] = errors.Join(b.checkEngine(e.Name()), b.applyTo(b.dir.join(groupsDir, e.Name())))
		})
	}
	all.Wait()
	for _, err := range errs {
		if err != nil {
			return err // one is enough for a status line
		}
	}
	return nil
}

// checkEngine keeps the backlog for a replica that only another program can read.
func (b backlog) checkEngine(name string) error {
	id, err := engine.ParseUUID(name)
	if err != nil {
		return nil // it is set aside
	}
	record, err := b.dir.readGroupRecordIn(b.dir.GroupPath(id), id)
	if _, has := b.engines[record.Group.Engine]; err == nil && !has && !record.Removed {
		return fmt.Errorf("group %s needs the engine %q, which this program lacks", record.Group.Name, record.Group.Engine)
	}
	return nil
}

// applyTo applies the backlog to all eras in a group's directory. Its record may be lost, so every engine looks at each.
func (b backlog) applyTo(groupDir string) error {
	if b.writes == nil {
		return nil
	}
	dir := filepath.Join(groupDir, replicaDir)
	entries, err := b.dir.fs.List(dir)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return nil
	}
	for _, e := range entries {
		if !replica.IsEraDir(e.Name()) {
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(b.engines)) {
			if apply := b.engines[name].ApplyBacklog; apply != nil {
				err = errors.Join(err, apply(b.dir.fs, filepath.Join(dir, e.Name()), b.writes))
			}
		}
	}
	return err
}

// readBacklog returns what a copy of a closed replica will lack. Call it before the copy is made, because a running
// node forgets a backlog that it has applied.
func readBacklog(d *Dir, engines map[string]engine.Driver) (backlog, error) {
	if d.sharedLog != nil {
		return backlog{d.sharedLog.Backlog(), d, engines}, nil
	}
	writes, err := sharedlog.Read(d.fs, d.path)
	return backlog{writes, d, engines}, err
}
