package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/deadlines"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/framework/replica/internal/staging"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/storage"
)

// A revert is a restore of the state that was kept at an upgrade (upgrade_kept.go), whose entry also names the machine
// that wrote it. One entry does both, because neither machine may be able to load the other's state.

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

// A Revert returns a group to the machine and the state from before an upgrade. Its methods are for the leader.
type Revert struct {
	service.RevertReport
	history engine.UUID // of the kept state, as users see it
}

// PlanRevert reads the beginning of what [Group.OpenKept] has returned on some member. "from" is the machine that the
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

// Stage is [Group.StageRestore] for the whole of the kept state. It is tried on the earlier machine.
func (r *Revert) Stage(ctx context.Context, g *Group, kept io.Reader) (hash [32]byte, err error) {
	hash, staged, err := g.a.stage(ctx, kept, beforeTheUpgrade)
	r.NotTried = staged.NotTried
	return hash, err
}

// StageReverted is [Group.StagePayload] for the payload of a revert.
func (g *Group) StageReverted(ctx context.Context, hash [32]byte, r io.Reader) error {
	return g.stagePayload(ctx, hash, r, onItsOwnMachine)
}

// Commit is [Group.RestoreStaged] for a revert, and completes its report. It returns ErrConflict if the group no
// longer runs the machine From. It first saves the state that it discards, if it can, and sets Kept to that file's path.
func (r *Revert) Commit(ctx context.Context, g *Group, hash [32]byte) (err error) {
	if err := g.readyForRestore(ctx, hash); err != nil {
		return err
	}
	if !g.a.allRead(level.Reverts) {
		return engine.ErrUnsupported.Because("a revert needs feature level %d: see 'diarchy upgrade status'", level.Reverts)
	}
	if err := r.keepDiscarded(ctx, g); err != nil {
		r.NotKept = engine.AsError(err).Message
		if err := r.checkWayBack(ctx, g.a.shared); err != nil {
			return err
		}
		g.a.log.Warn("the state that a revert discards is not kept", "err", err)
	}
	r.countDiscarded(g)
	entry := codec.Restore{Hash: hash, History: drawHistory(), TriedOn: &r.From, Machine: r.To}
	receipt, err := g.proposer.control(ctx, entry.Encode())
	r.Begins = receipt.Token
	if err == nil { // an attempt that fails deletes nothing
		pruneKept(g.a.dataDir, discardedName)
	}
	return err
}

// checkWayBack is called if the present state is not saved. A revert deletes a durable machine's files before it loads the
// earlier state. If that load may fail, the snapshot and the log must be able to bring them back.
func (r *Revert) checkWayBack(ctx context.Context, s *shared) error {
	if opened, _ := s.handle.OpenedAs(); r.NotTried == "" || !opened.Capabilities.Durable {
		return nil
	}
	if _, doubt := (oldFiles{replica: s, through: s.progress.Position()}).standing(ctx); doubt != nil {
		return engine.ErrConflict.Because("the earlier state could not be tried (%s), the present one could not be saved (%s), and its files "+
			"may be the last good copy, because %v: free memory or disk for the trial, and revert again; nothing was changed", r.NotTried, r.NotKept, doubt)
	}
	return nil
}

// discardedName has the number of the state's last command, and its position.
const discardedName = "before-revert-%d-%d.backup"

// keepDiscarded saves a backup beside later commands. It leaves half of the caller's time for the revert, whose reason may be
// that the state machine cannot write its state.
func (r *Revert) keepDiscarded(ctx context.Context, g *Group) error {
	if g.a.snapshotsFail() { // another try could crash the leader's state machine
		return errors.New("the state machine cannot write its state")
	}
	ctx, cancel := context.WithTimeout(ctx, deadlines.WithinHalf(ctx, 24*time.Hour))
	defer cancel()
	file, err := g.a.staged.Temp(staging.KeptState)
	if err != nil {
		return err
	}
	defer file.Remove()
	saved, err := backupUnlessStalled(ctx, g, statefile.Within(ctx, file))
	if err != nil {
		return file.Blame(err)
	}
	path := g.a.dataDir.Path(fmt.Sprintf(discardedName, saved.Number, saved.Position))
	if err := file.KeepAs(path); err != nil {
		return err
	}
	r.Kept, r.KeptNumber = path, saved.Number
	g.a.log.Info("the state that a revert discards is kept", "file", path)
	return nil
}
