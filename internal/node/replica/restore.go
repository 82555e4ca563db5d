package replica

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/consumers"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/keys"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// RestoreStaged, called on the leader, makes a staged payload the group's state. A payload is the
// state in a backup. It is staged when StageRestore or StagePayload has stored it on this node.
// RestoreStaged commits a control entry and waits until this replica has restored the payload. A
// replica that has not staged the payload fetches it when it applies the entry. Unlike a [Restore], it saves nothing.
//
// With onlyEmpty, it returns ErrConflict if the group has executed a command. All replicas decide this
// at the restore's place in the log. So a command is either committed before the restore, which is then
// refused, or executed after it.
//
// It returns ErrInvalid if the group has changed its machine since the payload was staged, because the new one
// may not be able to load it. That too is decided at the restore's place in the log.
//
// The result is the state with which the restored history begins. The group's status cannot tell that,
// because commands or another restore may have followed.
func (g *Group) RestoreStaged(ctx context.Context, hash [32]byte, onlyEmpty bool) (service.Token, error) {
	entry, err := restoreEntry(ctx, g, hash, onlyEmpty)
	if err != nil {
		return service.Token{}, err
	}
	r, err := g.proposer.control(ctx, entry.Encode())
	return r.Token, err
}

func restoreEntry(ctx context.Context, g *Group, hash [32]byte, onlyEmpty bool) (none codec.Restore, _ error) {
	if _, number, _, _ := g.a.progress.Get(); onlyEmpty && number > 0 {
		return none, hasData(number)
	}
	if err := g.readyForRestore(ctx, hash); err != nil {
		return none, err
	}
	triedOn, err := g.triedOn(ctx, hash)
	if err != nil {
		return none, err
	}
	info, err := g.stagedInfo(hash)
	if err != nil {
		return none, stagingError(err)
	}
	entry := codec.Restore{Hash: hash, History: historyAfter(drawHistory(), &info), OnlyEmpty: onlyEmpty && g.a.level.Load() >= level.RestoreEmpty}
	if g.a.allRead(level.TriedOn) {
		entry.TriedOn = &triedOn
	} else if _, runs := g.a.handle.OpenedAs(); runs != triedOn || g.a.upgrading.Load() != nil { // all that a leader alone can do
		return none, g.a.untriedRestore(triedOn)
	}
	return entry, nil
}

func (g *Group) readyForRestore(ctx context.Context, hash [32]byte) error {
	// The level decides which backups the group takes, and whether its numbers jump.
	if err := g.proposer.followLevel(ctx); err != nil {
		return engine.ErrNoQuorum.Because("the group has not reached the cluster's feature level (%s); nothing was restored", err)
	}
	return g.checkStagedLevel(hash)
}

func drawHistory() (h engine.UUID) {
	_, _ = rand.Read(h[:]) // never fails
	return h
}

// checkRestore returns why the group refuses a restore at this point of its log, or nil.
func (a *applier) checkRestore(r codec.Restore) error {
	switch {
	case r.OnlyEmpty && a.st.number > 0:
		return hasData(a.st.number)
	case r.Machine != "" && *r.TriedOn != a.st.active.Name:
		return engine.ErrConflict.Because("the group has changed its machine since the revert began; nothing was changed")
	case r.TriedOn != nil && *r.TriedOn != a.st.active.Name:
		return a.untriedRestore(*r.TriedOn)
	}
	return nil
}

func (s *shared) untriedRestore(triedOn string) error {
	return engine.ErrInvalid.Because("the backup was tried on machine %s, and an upgrade has come in between; nothing was restored. "+
		"Restore it again, which tries it on the group's present machine", cmp.Or(triedOn, s.cfg.MachineName))
}

func hasData(number uint64) error {
	return engine.ErrConflict.Because("the group has data, up to command %d; nothing was changed", number)
}

func (g *Group) stagedInfo(hash [32]byte) (statefile.Info, error) {
	f, err := g.OpenStaged(hash)
	if err != nil {
		return statefile.Info{}, err
	}
	defer f.Close()
	p, err := statefile.OpenPayload(f)
	if err != nil {
		return statefile.Info{}, err
	}
	defer p.Close()
	return p.Info, nil
}

// checkStagedLevel refuses a payload that members with an older release could not read.
func (g *Group) checkStagedLevel(hash [32]byte) error {
	info, err := g.stagedInfo(hash)
	if err != nil {
		return err
	}
	if now := int(g.a.level.Load()); info.LevelToRead() > now {
		return engine.ErrInvalid.Because("the backup is at feature level %d and the group at level %d: upgrade all nodes first, see 'diarchy upgrade status'; nothing was changed", info.LevelToRead(), now)
	}
	return nil
}

// LimitsToRaise returns the limits of a staged payload that are above the group's. The others are zero, and so are all
// if the group has data: its limits may have been lowered on purpose.
func (g *Group) LimitsToRaise(hash [32]byte) (service.Limits, error) {
	if _, number, _, _ := g.a.progress.Get(); number > 0 {
		return service.Limits{}, nil
	}
	info, err := g.stagedInfo(hash)
	if err != nil || info.Limits == (codec.Limits{}) {
		return service.Limits{}, stagingError(err)
	}
	return info.Limits.Above(*g.a.limits.Load()), nil
}

// restore executes a committed restore (see DESIGN.md). If this replica has not staged the
// payload, it fetches the payload now. After an error, the applier starts a new machine,
// which reaches the same entry again, and may halt there (crash_halt.go).
func (a *applier) restore(r codec.Restore, clock int64, at engine.Position) error {
	defer a.pause(service.PauseRestore)()
	a.handle.BeginLoad(at)
	defer a.handle.EndCall()
	before, opened := a.st, fsmhandle.WithoutFuncs(a.opened)
	err := a.restoreStaged(r, clock, at)
	if err == nil {
		err = a.checkNotSkipped(at)
	}
	if err != nil {
		if r.Machine != "" { // a halt belongs to the version that comes to this entry again
			a.opened = opened
		}
		a.noteFailedRestore(before, at, err)
		return fmt.Errorf("restore of payload %x: %w", r.Hash[:4], err)
	}
	if r.Machine != "" {
		a.kept.Store(nil)
		a.handle.Announce(a.opened, a.st.active)
		a.snapshots.unsupported = false
		defer a.changed()
	}
	a.stateReplacedAt(at)
	a.witnessHistory() // before the followers of events hear that the old one has ended
	first := a.isNew(at)
	a.retainHistory(at)
	if err := a.endAllSessions(at); err != nil {
		return err
	}
	a.at = at
	a.divergence.voidAudit(at)
	a.divergence.publishQuarantine(at)
	a.publish()
	a.serve()
	if first {
		a.tail.Clear()
		a.log.Info("backup restored", "number", a.st.number, "history", a.history, "version", a.opened.Version)
	}
	a.snapshots.schedule.Urge(at) // so that the payload can be removed
	return nil
}

func (a *applier) restoreStaged(r codec.Restore, clock int64, at engine.Position) error {
	f, err := a.openOrFetch(r.Hash)
	if err != nil {
		return err
	}
	defer f.Close()
	a.staged.NoteUse(r.Hash, at)
	p, err := statefile.OpenPayload(f)
	if err != nil {
		return err
	}
	defer p.Close()
	if err := a.checkMachineName(&p.Info); err != nil {
		return loadFailure{err}
	}
	if r.Machine != "" { // it gets a directory of its own, so the machine that has come here has not stored this entry
		a.st.active = statefile.ActiveMachine{Name: r.Machine, Since: at, Seed: p.Info.Active.Seed}
	}
	if at > a.machineStoredTo { // otherwise a durable machine has stored the restored state already
		old := oldFilesOf(a, at)
		defer old.announce()()
		if err := old.makeWayForBackup(a, r); err != nil {
			return err
		}
	}
	present := a.st.consumers
	if p.Info.IsImport() { // it is no point in the group's past, so it undoes no key and no event
		p.Info.Keys, p.Info.Consumers = a.st.keys.Capture(), present.Capture()
	}
	a.st = replicatedState{
		level: a.st.level, incarnation: a.st.incarnation, number: max(a.st.number, p.Info.Number), time: max(a.st.time, p.Info.Time),
		quota: a.st.quota, active: a.st.active, skipped: a.st.skipped, skippedAt: a.st.skippedAt, switchedAt: a.st.switchedAt,
		limits: a.st.limits, sessions: sessions.New(a.st.limits.Limits), keys: keys.New(a.st.limits.Limits),
	}
	if a.st.level >= level.NumbersJump {
		a.st.number = numberAfterLoss(a.st.number, clock)
	}
	a.st.adoptWriters(&p.Info)
	if a.st.level >= level.TimeReturns && a.st.time > clock+int64(restoreSetsBack) {
		a.st.time = clock
	}
	if err := a.st.keys.Restore(p.Info.Keys, a.st.time); err != nil {
		return loadFailure{err}
	}
	p.Info.Keys = nil // the table has a copy
	if !p.Info.IsImport() {
		a.st.keys.SkipOutage(p.Info.Time, a.st.time)
	}
	if err := a.st.consumers.Load(p.Info.Consumers); err != nil {
		return loadFailure{err}
	}
	a.st.consumers.Replace(&present, consumers.Moment{History: p.Info.History, Number: p.Info.Number, Time: p.Info.Time})
	a.st.digests.Restart(at, a.st.number)
	a.addSkipped(p.Info.Skipped...)
	a.setHistory(r.History)
	if at <= a.machineStoredTo {
		return nil
	}
	if m, ok := a.machine.(interface{ KeepLevel(level int) }); ok { // only the catalogue's machine has this method
		m.KeepLevel(a.st.level)
	}
	if a.st.level >= level.Callers && a.opened.Capabilities.Callers {
		at-- // a durable machine has stored this entry only with the notice that follows
	}
	if err := a.restoreMachine(p, at); err != nil {
		return loadFailure{err}
	}
	return nil
}

// A Restore is an operator's request to replace a group's state by a backup. Its methods are for the leader.
type Restore struct {
	Options service.RestoreOptions
	// Report is complete after Commit.
	Report service.SnapshotReport
	source string // the group that the backup is of; "" for imported data
}

// Stage is [Group.StageRestore] with the options. It refuses another group's backup before it stores any of it.
func (r *Restore) Stage(ctx context.Context, g *Group, backup io.Reader) (hash [32]byte, err error) {
	var head bytes.Buffer
	info, err := statefile.ReadMeta(io.TeeReader(backup, &head))
	if err != nil {
		return hash, stagingError(err)
	}
	r.source = info.Group
	if err := r.checkSource(g); err != nil {
		return hash, err
	}
	how := onGroupsMachine
	if r.Options.AnyVersion {
		how = whateverItsVersion
	}
	hash, r.Report, err = g.a.stage(ctx, io.MultiReader(&head, backup), how)
	return hash, err
}

// checkSource goes by names, because a group that is created again, or in another cluster, has another id.
func (r *Restore) checkSource(g *Group) error {
	switch name, named := g.cfg.Identity.Name, r.Options.FromGroup; {
	case named != "" && r.source == "":
		return engine.ErrConflict.Because("the backup has imported data, and is not of group %.200q; nothing was changed", named)
	case named != "" && named != r.source:
		return engine.ErrConflict.Because("the backup is of group %.200q, not of %.200q; nothing was changed", r.source, named)
	case named != "", r.source == "", r.source == name, r.Options.OnlyEmpty:
	case hasExecuted(g.a.shared):
		return errOtherSource(r.source, name, "has data")
	case g.a.awaitsRestore(): // its clients and access rules are those of the data that it awaits
		return errOtherSource(r.source, name, "awaits its own")
	}
	return nil
}

func errOtherSource(source, group, why string) error {
	return engine.ErrConflict.Because("the backup is of group %.200q, and group %q %s; nothing was changed. "+
		"If you mean this backup, add --from-group %.200[1]s (API: from_group)", source, group, why)
}

// Commit is [Group.RestoreStaged], but first saves the state that it discards. It returns ErrConflict if it cannot,
// unless the options accept that.
func (r *Restore) Commit(ctx context.Context, g *Group, hash [32]byte) (err error) {
	var out discarded
	if r.Options.OnlyEmpty {
		out.begins, err = g.RestoreStaged(ctx, hash, true)
	} else {
		out, err = r.replace(ctx, g, hash)
	}
	if err != nil {
		return err
	}
	r.Report.Number, r.Report.History, r.Report.Position = out.begins.Number, out.begins.History, g.Status().Applied
	r.Report.Kept, r.Report.KeptNumber, r.Report.NotKept = out.path, out.number, out.notSaved
	return nil
}

func (r *Restore) replace(ctx context.Context, g *Group, hash [32]byte) (discarded, error) {
	entry, err := restoreEntry(ctx, g, hash, false)
	if err != nil {
		return discarded{}, err
	}
	return discard{
		entry: entry, name: beforeRestoreName, acceptLoss: r.Options.AcceptLoss,
		check:      func() error { return r.checkSource(g) }, // the group may have got its first command meanwhile
		checkSaved: func() error { return checkRoomToLoad(ctx, g.a.shared, hash) },
	}.commit(ctx, g)
}

// checkRoomToLoad refuses a saved state that has taken the disk which a durable state machine needs for the backup.
func checkRoomToLoad(ctx context.Context, s *shared, hash [32]byte) error {
	if opened, _ := s.handle.OpenedAs(); !opened.Capabilities.Durable {
		return nil
	}
	if trial, _ := s.staged.LastTrial(hash); checkSpaceForBackup(ctx, s, trial.StateBytes) != nil {
		return engine.ErrNoRoom.Because("the backup would not fit on the disk beside that file")
	}
	return nil
}

// The id of a restored history tells which backup it began with: its first half is random, and the second is a hash of
// that and of the backup's point in its own history. So a restore that is run again can tell its own work from other
// data, and the group stores nothing for that. The payload's hash would not do, because two plays of one log can write
// different bytes.

// historyAfter replaces the second half of an id.
func historyAfter(id engine.UUID, backup *statefile.Info) engine.UUID {
	const half = len(id) / 2
	point := append(id[:half:half], backup.History[:]...)
	point = binary.LittleEndian.AppendUint64(point, backup.Number)
	point = binary.LittleEndian.AppendUint64(point, uint64(backup.Time))
	sum := sha256.Sum256(point)
	copy(id[half:], sum[:])
	return id
}

// BeganWith reports whether a group's history began with the restore of a backup. It returns false if the group has
// ever had a forced recovery, if an earlier release has restored it, or if the backup cannot be read.
func BeganWith(history engine.UUID, backup io.Reader) bool {
	_, info, err := statefile.ReadHead(backup)
	return err == nil && historyAfter(history, &info) == history
}
