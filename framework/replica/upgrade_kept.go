package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/datadir"
	"github.com/diarchy/diarchy/framework/replica/internal/deadlines"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/framework/replica/internal/staging"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// After an upgrade, the old machine still has the state from just before it. The replica saves that as a
// backup before it closes the machine, while the new one already serves.

const (
	// keptName has the number of the old machine's last command, and the position of the upgrade.
	keptName = "before-upgrade-%d-%d.backup"
	// keptMax is two, because the way back begins with another upgrade.
	keptMax = 2
)

// keptState is the backup of one upgrade.
type keptState struct {
	since   engine.Position
	done    chan struct{}
	path    string // set before "done" is closed; "" if nothing was saved
	err     error  // likewise; says why not
	isFound bool   // it was written before the replica was opened
}

func (k *keptState) isUnfinished() bool {
	if k == nil {
		return false
	}
	select {
	case <-k.done:
		return false
	default:
		return true
	}
}

// findKept returns the newest backup in a replica's directory, or nil if there is none that a revert would take.
func findKept(s *shared) *keptState {
	all := listKept(s.dataDir, keptName)
	if len(all) == 0 {
		return nil
	}
	newest := all[len(all)-1]
	if s.checkTrustedSince(newest.at) != nil {
		return nil
	}
	k := &keptState{since: newest.at, done: make(chan struct{}), path: newest.path, isFound: true}
	close(k.done)
	return k
}

// status takes the position of the upgrade or revert that has brought the running machine.
func (k *keptState) status(upgrade engine.Position) *service.KeptStatus {
	switch {
	case k == nil, k.since < upgrade, k.isFound && k.since != upgrade:
		return nil
	case k.isUnfinished():
		return &service.KeptStatus{}
	case k.err != nil:
		return &service.KeptStatus{Err: k.err.Error()}
	}
	return &service.KeptStatus{File: k.path}
}

// whyNotKept returns nil if a replica saves the state that info describes.
func whyNotKept(s *shared, info *statefile.Info) error {
	switch {
	case info.Number == 0:
		return errors.New("the old version has executed no command, or has given no state")
	case s.cfg.Dir == "" || s.source.volatile():
		return errors.New("the group keeps nothing on disk")
	}
	return s.checkGate(life.Export)
}

// save writes the backup of a machine that was replaced at the state that info describes.
func (k *keptState) save(s *shared, old fsm.Machine, info statefile.Info) {
	defer s.queue.Notify() // a snapshot is due
	defer close(k.done)
	// A database may still be writing a snapshot or a backup, and must not be closed before.
	hold, err := s.captures.reserve(s.ctx, forKeptState)
	if k.err = err; err != nil {
		return
	}
	defer hold.Release()
	if k.err = whyNotKept(s, &info); k.err != nil {
		return
	}
	path := s.dataDir.Path(fmt.Sprintf(keptName, info.Number, k.since))
	if _, err := s.dataDir.FS.Stat(path); err != nil { // otherwise this is a replay
		if k.err = k.write(s, path, old, info); k.err != nil {
			s.log.Warn("the state from before the upgrade is not kept", "err", k.err)
			return
		}
		s.log.Info("the state from before the upgrade is kept", "file", path)
	}
	k.path = path
	pruneKept(s.dataDir, keptName)
}

func (k *keptState) write(s *shared, path string, old fsm.Machine, info statefile.Info) error {
	file, err := s.staged.Temp(staging.KeptState)
	if err != nil {
		return err
	}
	defer file.Remove()
	_, err = s.archiveOf(statefile.Within(s.ctx, file), staging.KeptState, false, func(write captureFunc) error {
		state, err := old.Snapshot(fsm.WithHandover(s.ctx, fsm.Handover{})) // a state that only the new version can load is worth keeping too
		if err != nil {
			return err
		}
		return write(s.ctx, &statefile.PayloadWriter{Ctx: s.ctx, Info: info, Machine: state, BytesPerSec: s.cfg.Snapshots.BytesPerSec}, k.since-1)
	})
	if err != nil {
		return err
	}
	return file.KeepAs(path)
}

// pruneKept removes the older backups whose names have a format. What it cannot remove stays until the next call.
func pruneKept(dir datadir.Dir, format string) {
	all := listKept(dir, format)
	for _, old := range all[:max(0, len(all)-keptMax)] {
		_ = dir.FS.Remove(old.path)
	}
}

type keptFile struct {
	path   string
	number uint64
	at     engine.Position
}

// listKept returns the backups whose names have a format, the oldest first.
func listKept(dir datadir.Dir, format string) (all []keptFile) {
	files, _ := dir.FS.List(dir.Root)
	for _, f := range files {
		k := keptFile{path: dir.Path(f.Name())}
		if _, err := fmt.Sscanf(f.Name(), format+"\n", &k.number, &k.at); err == nil {
			all = append(all, k)
		}
	}
	slices.SortFunc(all, func(a, b keptFile) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.number, b.number)) })
	return all
}

// KeptState waits for the backup of the state from before the last upgrade, and returns its path. It
// returns "" if there is none, or none yet.
func (g *Group) KeptState(ctx context.Context) string {
	if k := g.a.kept.Load(); k != nil && !k.isFound {
		select {
		case <-k.done:
			return k.path
		case <-time.After(deadlines.WithinHalf(ctx, upgradeTimeoutMin)):
		case <-ctx.Done():
		}
	}
	return ""
}
