package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/datadir"
	"github.com/diarchy/diarchy/internal/node/replica/internal/deadlines"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/storage"
)

// After an upgrade, the old state machine still has the state from just before it. The replica saves that as a
// backup before it closes the state machine, while the new one already serves.

const (
	// keptName has the number of the old state machine's last command, and the position of the upgrade.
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

// status takes the position of the upgrade or revert that has brought the running state machine.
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
	if info.Number == 0 {
		return errors.New("the old version has executed no command, or has given no state")
	}
	return cmp.Or(checkHasDisk(s), s.checkGate(life.Export))
}

// save writes the backup of a state machine that was replaced at the state that info describes.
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
	pruneKept(s.dataDir, keptName, keptMax)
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

// pruneKept removes all but the newest backups whose names have a format. What it cannot remove stays until the next call.
func pruneKept(dir datadir.Dir, format string, keep int) {
	all := listKept(dir, format)
	for _, old := range all[:max(0, len(all)-keep)] {
		_ = dir.FS.Remove(old.path)
	}
}

type backupFile struct {
	path   string
	number uint64
	at     engine.Position
}

// listKept returns the backups whose names have a format, the oldest first.
func listKept(dir datadir.Dir, format string) (all []backupFile) {
	files, _ := dir.FS.List(dir.Root)
	for _, f := range files {
		k := backupFile{path: dir.Path(f.Name())}
		if _, err := fmt.Sscanf(f.Name(), format+"\n", &k.number, &k.at); err == nil {
			all = append(all, k)
		}
	}
	slices.SortFunc(all, func(a, b backupFile) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.number, b.number)) })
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

// A revert is a restore of the state that was kept at an upgrade, whose entry also names the state machine
// that wrote it. One entry does both, because neither state machine may be able to load the other's state.

// OpenKept opens this replica's backup of the state from before the upgrade at a position. It returns ErrConflict if
// there is none that can be trusted.
func (g *Group) OpenKept(upgrade engine.Position) (io.ReadCloser, error) {
	if err := g.a.checkGate(life.Export); err != nil {
		return nil, engine.ErrConflict.Because("%s", engine.AsError(err).Message)
	}
	if k := g.a.kept.Load(); k.isUnfinished() && k.since == upgrade {
		return nil, engine.ErrConflict.Because("it is still being written")
	}
	files, err := g.a.dataDir.FS.List(g.a.dataDir.Root)
	if err != nil {
		return nil, engine.ErrConflict.Because("%s", err)
	}
	for _, f := range files {
		var number uint64
		var at engine.Position
		if _, err := fmt.Sscanf(f.Name(), keptName+"\n", &number, &at); err == nil && at == upgrade {
			if err := g.a.checkTrustedSince(upgrade); err != nil {
				return nil, engine.ErrConflict.Because("%s", err)
			}
			return storage.Open(g.a.dataDir.FS, g.a.dataDir.Path(f.Name()))
		}
	}
	return nil, engine.ErrConflict.Because("there is no such file")
}

// A Revert returns a group to the state machine and the state from before an upgrade. Its methods are for the leader.
type Revert struct {
	service.RevertReport
	// AcceptLoss is as in service.RestoreOptions.
	AcceptLoss bool
	history    engine.UUID // of the kept state, as users see it
}

// PlanRevert reads the beginning of what [Group.OpenKept] has returned on some member. "from" is the state machine that the
// upgrade has brought.
func (g *Group) PlanRevert(from string, kept io.Reader) (Revert, error) {
	backup, state, err := statefile.ReadHead(kept)
	if err != nil {
		return Revert{}, err
	}
	r := Revert{history: backup.History}
	r.From, r.To, r.Number, r.Saved = from, cmp.Or(state.Active.Name, g.cfg.MachineName), state.Number, backup.Taken
	if backup.GroupID != g.cfg.Identity.ID || r.To == "" || r.To == from {
		return Revert{}, errors.New("the file is not from before that upgrade")
	}
	r.countDiscarded(g)
	return r, nil
}

func (r *Revert) countDiscarded(g *Group) {
	r.Discarded = -1
	if _, number, _, history := g.a.progress.Get(); history == r.history && number >= r.Number {
		r.Discarded = int64(number - r.Number)
	}
}

// Stage is [Group.StageRestore] for the whole of the kept state. It is tried on the earlier state machine.
func (r *Revert) Stage(ctx context.Context, g *Group, kept io.Reader) (hash [32]byte, err error) {
	hash, staged, err := g.a.stage(ctx, kept, beforeTheUpgrade)
	r.NotTried = staged.NotTried
	return hash, err
}

// StageReverted is [Group.StagePayload] for the payload of a revert.
func (g *Group) StageReverted(ctx context.Context, hash [32]byte, r io.Reader) error {
	return g.stagePayload(ctx, hash, r, onItsOwnMachine)
}

// Commit is [Restore.Commit] for a revert, and completes its report. It returns ErrConflict if the group no
// longer runs the state machine From.
func (r *Revert) Commit(ctx context.Context, g *Group, hash [32]byte) error {
	if err := g.readyForRestore(ctx, hash); err != nil {
		return err
	}
	if !g.a.allRead(level.Reverts) {
		return engine.ErrUnsupported.Because("a revert needs feature level %d: see 'diarchy upgrade status'", level.Reverts)
	}
	out, err := discard{
		entry: codec.Restore{Hash: hash, History: drawHistory(), TriedOn: &r.From, Machine: r.To},
		name:  beforeRevertName, acceptLoss: r.AcceptLoss,
		check: func() error {
			r.countDiscarded(g)
			return nil
		},
		checkUnsaved: func(why string) error { return r.checkWayBack(ctx, g.a.shared, why) },
	}.commit(ctx, g)
	r.Begins, r.Kept, r.KeptNumber, r.NotKept = out.begins, out.path, out.number, out.notSaved
	return err
}

// checkWayBack is called if the present state is not saved. A revert deletes a durable state machine's files before it loads the
// earlier state. If that load may fail, the snapshot and the log must be able to bring them back.
func (r *Revert) checkWayBack(ctx context.Context, s *shared, notSaved string) error {
	if opened, _ := s.handle.OpenedAs(); r.NotTried == "" || !opened.Capabilities.Durable {
		return nil
	}
	if _, doubt := (oldFiles{replica: s, through: s.progress.Position()}).standing(ctx); doubt != nil {
		return engine.ErrConflict.Because("the earlier state could not be tried (%s), the present one could not be saved (%s), and its files "+
			"may be the last good copy, because %v: free memory or disk for the trial, and revert again; nothing was changed", r.NotTried, notSaved, doubt)
	}
	return nil
}
