package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/donor"
	"github.com/diarchy/diarchy/internal/node/replica/internal/digests"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// A rebuild for a fault that a check has found keeps the machine's directory, in case the verdict was wrong, unless the disk
// has no space for it (old_files.go). Its new name is this prefix and the time.
// A replica has one such directory at most, and never reads it.
const (
	replacedDirPrefix = "replaced-"
	replacedDirTime   = "20060102T150405Z"
)

// isFoundFaulty reports whether a check has found fault with this replica, or would if its machine ran. The replica may not
// have applied the verdict yet, so the digests of the state that it has fetched count as well as its own.
func (dv *divergenceDetector) isFoundFaulty(fetched *digests.State) bool {
	return findsFault(fetched, dv.cfg.Self) || findsFault(&dv.st.digests, dv.cfg.Self) || dv.diesOfDamage()
}

// findsFault includes a state that only differs: the operator who has chosen another had no majority to go by.
func findsFault(d *digests.State, id engine.NodeID) bool {
	s, found := d.Standing(id), d.States.Standing(id)
	return s != nil && s.Cause != "" || found.Differs || found.Damaged
}

// readDigests returns the digests in a payload, and goes back to its start.
func readDigests(payload io.ReadSeeker) (*digests.State, error) {
	p, err := statefile.OpenPayload(payload)
	if err != nil {
		return nil, err
	}
	p.Close()
	d := new(digests.State)
	if err := d.Decode(p.Info.Digest); err != nil {
		return nil, err
	}
	_, err = payload.Seek(0, io.SeekStart)
	return d, err
}

func (s *shared) diesOfDamage() bool {
	m := machineStatus(s)
	return donor.DiesOfDamage(&m)
}

// closeForRebuild closes the machine, so that the next starts from the snapshot in an empty directory.
func (a *applier) closeForRebuild(keepsFiles bool) error {
	if keepsFiles && a.machineDir != "" && !a.life().MustStandAside() {
		a.closeMachine(toLoad, nil)
		if err := a.keepMachineDir(); err != nil {
			return fmt.Errorf("keep the machine's files: %w", err)
		}
	}
	a.closeMachine(toRebuild, nil)
	return nil
}

// keepMachineDir renames the directory of a closed machine. A directory that was kept within the last day stays instead:
// a rebuild that is repeated must not replace it by its own half-done work.
func (a *applier) keepMachineDir() error {
	if files, err := a.dataDir.FS.List(a.machineDir); errors.Is(err, fs.ErrNotExist) || err == nil && len(files) == 0 {
		return nil
	}
	earlier, err := a.launcher.Dirs.List(replacedDirPrefix)
	if err != nil {
		return err
	}
	now := a.cfg.Now().UTC()
	for _, dir := range earlier {
		at, err := time.Parse(replacedDirTime, strings.TrimPrefix(filepath.Base(dir), replacedDirPrefix))
		if err == nil && now.Sub(at).Abs() < service.MendEvery {
			return nil
		}
	}
	kept := a.dataDir.Path(replacedDirPrefix + now.Format(replacedDirTime))
	if err := a.dataDir.FS.Rename(a.machineDir, kept); err != nil {
		return err
	}
	a.log.Warn("the machine's former files are kept until you delete them", "dir", kept)
	err = a.dataDir.FS.SyncDir(a.dataDir.Root)
	for _, dir := range earlier {
		err = errors.Join(err, a.dataDir.FS.RemoveAll(dir))
	}
	if err != nil {
		a.log.Warn("remove the files that an earlier rebuild has kept", "err", err)
	}
	return nil
}

// mayRenew reports whether a leader has no reason to prefer another replica's state to a new file of its own.
func (g *Group) mayRenew() bool {
	return g.a.stateVerdict().Standing(g.cfg.Self).Damaged && !g.a.isDistrusted()
}

// renewAlone rebuilds a group's only replica. A machine that dies of its file is started again and again, and does not
// show meanwhile that it has one.
func (g *Group) renewAlone(ctx context.Context) error {
	var hasFile bool
	if err := g.awaitChange(ctx, func() bool {
		now := g.a.life()
		opened, _ := g.a.handle.OpenedAs()
		hasFile = opened.Capabilities.Durable || g.a.diesOfDamage()
		return hasFile || now.Phase() != life.Starting && now == g.a.life()
	}); err != nil {
		return engine.ErrConflict.Because(
			"the machine is still starting: see 'diarchy group status %s'; nothing was changed", g.cfg.Identity.Name)
	}
	if !hasFile {
		return engine.ErrConflict.Because("the group has no other replica, and its machine has no file to build anew; nothing was changed")
	}
	return g.renew(ctx)
}

// renew builds the machine's file anew from this replica's own snapshot and log, and has it checked.
func (g *Group) renew(ctx context.Context) error {
	ctx, cancel := g.a.whileOpen(ctx)
	defer cancel()
	if err := g.a.restartWithoutFile(ctx); err != nil {
		return err
	}
	if err := g.awaitRebuilt(ctx); err != nil {
		return err
	}
	if _, err := g.CheckStates(ctx); err != nil && !errors.Is(err, engine.ErrUnsupported) {
		g.cfg.Logger.Warn("the new file has not been checked yet", "err", err)
	}
	return nil
}

func (m *member) restartWithoutFile(ctx context.Context) error {
	hold, err := m.captures.reserve(ctx, forRebuild) // no snapshot of the old file from here on
	if err != nil {
		return err
	}
	defer hold.Release()
	if err := m.checkOwnPast(ctx); err != nil {
		return engine.ErrConflict.Because("the replica's snapshot and log cannot replace the machine's file: %v; "+
			"restore a backup instead; nothing was changed", err)
	}
	return m.startAnew(ctx, func(a *applier) error {
		old := oldFilesOf(a, max(a.queue.Committed(), a.machineGotTo))
		placement, err := old.place(ctx, old.bytes)
		if err != nil {
			return engine.ErrNoRoom.Because("%s; nothing was changed", err)
		}
		if a.diesOfDamage() && a.life().Halt() != nil { // the command was not to blame
			defer a.crashes.clearHalt()
		}
		return a.closeForRebuild(placement == budget.Beside)
	})
}

// checkOwnPast reads the newest snapshot and the log after it.
func (m *member) checkOwnPast(ctx context.Context) error {
	at, r, err := m.consensus.openSnapshot()
	if err == nil {
		defer r.Close()
		err = statefile.CheckPayload(r, statefile.Within(ctx, io.Discard))
	}
	if err != nil && !errors.Is(err, engine.ErrNoSnapshot) {
		return err
	}
	_, err = m.source.scan(at+1, func(*engine.Entry) bool { return ctx.Err() == nil })
	return errors.Join(err, ctx.Err())
}
