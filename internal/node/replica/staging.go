package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/machine/reuse"
	"github.com/diarchy/diarchy/internal/machine/versions"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/storage"
)

// A TempBudget shares a node's disk among the temporary files of all its replicas: backups and exports that are being
// sent, states that are kept at an upgrade, and staged restores. A nil budget limits nothing.
//
// Backups and exports only borrow their room. The method Borrowed returns their bytes, and GiveWay removes them
// if they will not fit once the groups have taken so many more.
type TempBudget = staging.Budget

// NewTempBudget returns the value of GroupConfig.TempBudget for all replicas of a node. The function
// measures the disk anew, with the borrowed bytes as free. It is called for every write.
func NewTempBudget(disk func() service.Room) *TempBudget { return staging.NewBudget(disk) }

// StageRestore reads and checks an archive, stores its payload under its hash and
// describes it. The group does not change. It returns ErrUnsupported if the group's machine might
// misread the version that wrote the archive (see service.RestoreOptions).
func (g *Group) StageRestore(ctx context.Context, r io.Reader) (hash [32]byte, rep service.SnapshotReport, err error) {
	return g.a.stage(ctx, r, onGroupsMachine)
}

// StageAnyVersion works like StageRestore, but takes an archive of any version of the machine.
func (g *Group) StageAnyVersion(ctx context.Context, r io.Reader) (hash [32]byte, rep service.SnapshotReport, err error) {
	return g.a.stage(ctx, r, whateverItsVersion)
}

// trialKind says on which machine a payload is tried.
type trialKind uint8

const (
	onGroupsMachine    trialKind = iota // which must be able to read the payload's version
	whateverItsVersion                  // on the group's machine too
	afterTheLeader                      // likewise; the leader has tried it already
	// onItsOwnMachine is for another replica's state, which names its machine as a snapshot does. This replica
	// may have missed an upgrade.
	onItsOwnMachine
	beforeTheUpgrade // on its own machine too, for a revert on the leader
)

func (k trialKind) isLeaders() bool { return k != afterTheLeader && k != onItsOwnMachine }

func (s *shared) stage(ctx context.Context, r io.Reader, how trialKind) (hash [32]byte, rep service.SnapshotReport, err error) {
	kind := staging.Restore
	if how == onItsOwnMachine {
		kind = staging.Accepted
	}
	var result staging.Trial
	info, hash, err := s.staged.PutBackup(ctx, kind, r, func(r io.Reader, stateBytes int64) (err error) {
		result, err = s.tryPayload(ctx, r, stateBytes, how)
		result.StateBytes = stateBytes
		return err
	})
	if err == nil && kind == staging.Restore {
		result.ByLeader = true
		s.staged.NoteTrial(hash, result)
	}
	if result.Skipped != nil {
		info.NotTried = result.Skipped.Error()
	}
	return hash, info.SnapshotReport, stagingError(err)
}

// StagePayload stores a payload fetched from another node, after checking it against
// hash. The leader has already accepted the payload's version.
func (g *Group) StagePayload(ctx context.Context, hash [32]byte, r io.Reader) error {
	return g.stagePayload(ctx, hash, r, afterTheLeader)
}

func (g *Group) stagePayload(ctx context.Context, hash [32]byte, r io.Reader, how trialKind) error {
	var result staging.Trial
	err := g.a.staged.PutPayload(ctx, r, hash, func(r io.Reader, stateBytes int64) (err error) {
		result, err = g.a.tryPayload(ctx, r, stateBytes, how)
		return err
	})
	if err == nil {
		g.a.staged.NoteTrial(hash, result)
	}
	return stagingError(err)
}

// triedOn returns the machine that has loaded a staged payload. If the payload was staged before a restart, or
// for another leader, it is tried now.
func (g *Group) triedOn(ctx context.Context, hash [32]byte) (machine string, err error) {
	if t, _ := g.a.staged.LastTrial(hash); t.ByLeader {
		return t.Machine, nil
	}
	f, err := g.a.staged.OpenWhole(hash)
	if err != nil {
		return "", stagingError(err)
	}
	defer f.Close()
	result, err := g.a.tryPayload(ctx, f, 0, whateverItsVersion)
	return result.Machine, stagingError(err)
}

// stagingError adds "nothing was changed" to an error.
func stagingError(err error) error {
	var d *codec.DamagedError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &d):
		return engine.ErrInvalid.Because("%s; nothing was changed", d)
	case engine.HappenedOf(err) == engine.No:
		return err
	}
	return engine.ErrInvalid.Because("stage the backup: %s; nothing was changed", err)
}

// OpenStaged opens a staged payload for another node to fetch.
func (g *Group) OpenStaged(hash [32]byte) (io.ReadCloser, error) {
	f, err := g.a.staged.Open(hash)
	if err != nil {
		return nil, engine.ErrInvalid.Because("payload %x is not here", hash[:4])
	}
	return f, nil
}

// trialWait is how long tryPayload waits while this replica's own machine is starting.
const trialWait = 10 * time.Second

// tryPayload restores a whole payload into a temporary machine. So a backup that cannot be
// restored is refused before the group agrees on it.
func (s *shared) tryPayload(ctx context.Context, r io.Reader, stateBytes int64, how trialKind) (none staging.Trial, err error) {
	if how == onItsOwnMachine && s.life().LacksState() {
		return staging.Trial{Skipped: errNoState}, nil // there is no state to lose, and no machine to compare with
	}
	if s.life().MustStandAside() { // there is no memory for a machine
		if !how.isLeaders() {
			return staging.Trial{Skipped: life.ErrAside}, nil
		}
		return none, life.ErrAskAnother
	}
	wait, cancel := context.WithTimeout(ctx, trialWait)
	defer cancel()
	select { // the machine's name is known only after its start
	case <-s.loaded:
	case <-s.ctx.Done():
		return none, engine.ErrStopped
	case <-wait.Done():
		return none, engine.ErrMachineDown.Because("this replica's machine has not started yet, so the backup cannot be tried on it")
	}
	opened, machine := s.handle.OpenedAs()
	p, err := statefile.OpenPayload(r)
	if err != nil {
		return none, err
	}
	defer p.Close()
	if opened.Name != p.Info.MachineName {
		return none, engine.ErrInvalid.Because("the backup is of machine %q, the group's machine is %q", p.Info.MachineName, opened.Name)
	}
	if err := checkVersion(opened.Version, &p.Info); err != nil && how == onGroupsMachine {
		return none, err
	}
	if how == onItsOwnMachine || how == beforeTheUpgrade {
		machine = p.Info.Active.Name
	}
	err = s.tryLoad(ctx, budget.RestoreTrial, instance.Spec{Version: machine, Bytes: stateBytes}, p)
	if short, is := errors.AsType[*budget.Shortage](err); is && how.isLeaders() {
		state := budget.State{Bytes: stateBytes, OnDisk: opened.Capabilities.Durable, InPlugin: opened.Process != nil}
		if short.ExcludesOneCopy(state) {
			return none, errBackupTooLarge(short)
		}
		if state.OnDisk {
			if err := checkSpaceForBackup(ctx, s, stateBytes); err != nil {
				return none, err
			}
		}
	}
	if errors.Is(err, reuse.ErrInUse) || budget.IsShortage(err) { // a leader would take a refusal for a bad backup
		s.log.Warn("a state is not tried on this replica: only its checksum is verified", "why", err)
		return staging.Trial{Machine: machine, Skipped: err}, nil
	}
	return staging.Trial{Machine: machine}, refusedBackup(err)
}

func errBackupTooLarge(short error) error {
	return engine.ErrNoRoom.Because("the backup does not fit, even in place of the group's state: %s; nothing was changed", short)
}

// checkSpaceForBackup refuses a backup that the leader's durable machine could not load once the restore is committed.
func checkSpaceForBackup(ctx context.Context, s *shared, stateBytes int64) error {
	old := oldFiles{replica: s, bytes: s.machineFileBytes(), through: s.progress.Position()}
	if _, err := old.place(ctx, max(stateBytes, old.bytes)); err != nil {
		return engine.ErrNoRoom.Because("the backup does not fit on node %s: %s; nothing was changed", s.cfg.NameOf(s.cfg.Self), err)
	}
	return nil
}

// machineFileBytes adds up the files of the replica's own machine, as far as they can be listed.
func (s *shared) machineFileBytes() (bytes int64) {
	dirs, _ := s.launcher.Dirs.List(instance.MachinePrefix)
	for _, dir := range dirs {
		bytes += s.dataDir.BytesIn(dir)
	}
	return bytes
}

// refusedBackup turns an error of tryLoad into that of a restore.
func refusedBackup(err error) error {
	if err == nil || errors.Is(err, errNotStarted) {
		return err
	}
	return engine.ErrInvalid.Because("the machine cannot restore this backup: %v", err)
}

// openOrFetch opens a payload that a restore entry names. If this replica has not stored
// the payload, it fetches the payload from another member.
func (s *shared) openOrFetch(hash [32]byte) (*storage.Stream, error) {
	f, err := s.staged.OpenWhole(hash)
	if !errors.Is(err, fs.ErrNotExist) {
		return f, err
	}
	if s.cfg.FetchPayload == nil {
		return nil, errors.New("it is not staged here, and this replica cannot fetch it")
	}
	es := s.source.status()
	from := []engine.NodeID{es.Leader} // the leader had the payload when it proposed the restore
	for _, m := range es.Membership.Members {
		from = append(from, m.ID)
	}
	var errs []error
	isGone := true // no member has it, as opposed to none that answers
	for i, id := range from {
		if id == "" || id == s.cfg.Self || slices.Contains(from[:i], id) {
			continue
		}
		if err := s.fetch(id, hash); err != nil {
			_, damaged := errors.AsType[*codec.DamagedError](err)
			isGone = isGone && (damaged || errors.Is(err, engine.ErrInvalid))
			errs = append(errs, fmt.Errorf("fetch from node %s: %w", s.cfg.NameOf(id), err))
			continue
		}
		return s.staged.Open(hash)
	}
	err = errors.Join(append(errs, errors.New("it is not staged here, and no other member could provide it"))...)
	if isGone && len(es.Membership.Members) > 0 {
		return nil, loadFailure{err}
	}
	return nil, err
}

func (s *shared) fetch(from engine.NodeID, hash [32]byte) error {
	r, err := s.cfg.FetchPayload(s.ctx, from, hash)
	if err != nil {
		return err
	}
	defer r.Close()
	return s.staged.PutPayload(s.ctx, r, hash, nil)
}

// checkVersion refuses a backup that the group's machine might misread without an error.
func checkVersion(machine string, info *statefile.Info) error {
	if versions.Reads(machine, info.MachineVersion) {
		return nil
	}
	return engine.ErrUnsupported.Because("version %q of machine %q wrote the backup, and the group runs version %q, which may misread it; nothing was changed. "+
		"Change the group to version %[1]q with 'diarchy deploy' or 'diarchy group upgrade', or restore with --any-version (HTTP: any_version=true) if version %[3]q can read it",
		info.MachineVersion, info.MachineName, machine)
}
