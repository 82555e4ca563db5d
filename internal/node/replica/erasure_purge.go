package replica

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/resultstore"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// A Purge has one replica's steps in a purge of its group. Package framework/internal/purge takes them in order, and
// DESIGN.md says why they are safe. It has no state, and every step may be repeated.
type Purge struct{ g *Group }

// Purge returns the replica's steps in a purge.
func (g *Group) Purge() Purge { return Purge{g} }

// A PurgeMark is the state at which a purge has begun. What the state did not have then is removed.
type PurgeMark struct {
	Point   service.LogPoint `json:"point"`
	History engine.UUID      `json:"history"`
	// Entry is the position of the purge's own entry, once that is committed.
	Entry engine.Position `json:"entry,omitempty"`
}

const (
	// purgePatience is how long a step waits for what ends by itself, and purgePollEvery how often it looks.
	purgePatience  = 5 * time.Minute
	purgePollEvery = 100 * time.Millisecond
	// archivePatience is how long a purge waits for the continuous backup.
	archivePatience = time.Minute
)

// Mark, called on the leader, returns the present state. It includes every acknowledged command.
func (p Purge) Mark(ctx context.Context) (m PurgeMark, _ error) {
	if err := cmp.Or(p.g.MustLead(), p.g.proposer.followLevel(ctx), p.g.barrier.awaitReadIndex(ctx)); err != nil {
		return m, err
	}
	m.Point.Position, m.Point.Number, m.Point.Time, m.History = p.g.a.progress.Get()
	return m, nil
}

// Retained describes what the replicated state keeps from before the mark, beside the state machine's own.
func (p Purge) Retained(m PurgeMark) (all []string) {
	for c := range p.g.a.consumers.Load().All() {
		if s := c.Status(time.Time{}); s.Events > 0 && s.Oldest.Number <= m.Point.Number {
			all = append(all, fmt.Sprintf("the events that consumer %s has not acknowledged (%d): purge again when it has", s.Name, s.Events))
		}
	}
	if count, until := p.g.a.keys.Load().ResultsThrough(m.Point.Number); count > 0 {
		all = append(all, fmt.Sprintf("the results of idempotency keys (%d): purge again after %s, when they have expired",
			count, time.Unix(0, until).UTC().Add(time.Second).Format(time.RFC3339)))
	}
	return all
}

// IsWatched reports whether a client waits for the replica's events, as an idle watch of keys does.
func (p Purge) IsWatched() bool { return p.g.a.events.IsAwaited() }

// Copies returns the paths at which the replica keeps earlier states and commands for its operator.
func (p Purge) Copies() (paths []string, _ error) {
	dir := p.g.a.dataDir
	entries, err := dir.FS.List(dir.Root)
	for _, e := range entries {
		if isCopy(e.Name()) || e.Name() == skippedDir && p.g.a.lastSkip.Load() != nil {
			paths = append(paths, dir.Path(e.Name()))
		}
	}
	return paths, err
}

func isCopy(name string) bool {
	isBackup := slices.ContainsFunc([]string{keptName, beforeRestoreName, beforeRevertName}, func(format string) bool {
		var number, at uint64
		_, err := fmt.Sscanf(name, format+"\n", &number, &at)
		return err == nil
	})
	return isBackup || strings.HasPrefix(name, replacedDirPrefix) || strings.HasPrefix(name, commandPrefix)
}

// CheckDisk returns a budget.Shortage if a durable state machine lacks the disk for its new files, which every member
// builds. The other one is for Try, which one member must pass.
func (p Purge) CheckDisk() (forFiles, forTrial error) {
	bytes, b := p.g.Usage().Size, p.g.a.launcher.Budget
	if opened, _ := p.g.a.handle.OpenedAs(); !opened.Capabilities.Durable || bytes <= 0 {
		return nil, nil
	}
	return b.CheckDisk(budget.Shrink, bytes), b.CheckDisk(budget.RestoreTrial, bytes)
}

// Try loads the replica's state on a spare state machine, and stores nothing. After a purge, no older snapshot and no
// log could stand in for a state that does not load.
func (p Purge) Try(ctx context.Context) error {
	a := p.g.a
	return a.captures.withState(ctx, forPurgeTrial, func(ctx context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
		defer w.Machine.Release()
		return a.launcher.Run(ctx, budget.RestoreTrial, func(ctx context.Context, job *instance.Job) error {
			in, err := job.Start(instance.Spec{Version: w.Info.Active.Name, Bytes: p.g.Usage().Size})
			if err != nil {
				return err
			}
			if in.Opened.Capabilities.Durable && len(in.Opened.Host) > 0 {
				return engine.ErrUnsupported.Because("the state machine keeps data outside its directory, which a purge cannot replace")
			}
			return in.Copy(ctx, w)
		})
	})
}

// Begin, called on the leader, commits the purge's entry, and returns its position. It waits until the continuous backup
// has the log up to there, because the purge is about to delete that log.
func (p Purge) Begin(ctx context.Context, m PurgeMark) (engine.Position, error) {
	if !p.g.a.allRead(level.Purges) {
		return 0, engine.ErrUnsupported.Because("a purge needs feature level %d: see 'diarchy upgrade status'", level.Purges)
	}
	r, err := p.g.proposer.control(ctx, binary.LittleEndian.AppendUint64([]byte{byte(codec.ControlPurge)}, uint64(m.Point.Time)))
	if err != nil {
		return 0, err
	}
	if r.Token.History != m.History {
		return 0, errPurgeOvertaken
	}
	at, _ := binary.Uvarint(r.Value)
	return engine.Position(at), p.await(ctx, archivePatience, func() error {
		if f := p.g.a.feed.Load(); f != nil && f.Stored() < engine.Position(at) {
			return errors.New("the continuous backup lacks commands, which it could never get after a purge: see 'diarchy status'")
		}
		return nil
	})
}

var errPurgeOvertaken = engine.ErrConflict.Because("the group was restored or recovered meanwhile")

// await returns nil as soon as the function does, and otherwise its last error.
func (p Purge) await(ctx context.Context, patience time.Duration, isReady func() error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		err := isReady()
		if err == nil {
			return nil
		}
		if !notify.Sleep(ctx, purgePollEvery) || p.g.a.ctx.Err() != nil {
			return engine.ErrConflict.Because("%s", err)
		}
	}
}

// Finish is called on each member, once the group has an era that begins after the purge's entry. It removes all that is
// left here from before the mark. Of the Copies it removes only the given ones, which the operator has been shown. It
// returns the paths in the replica's directory that it knows nothing about.
func (p Purge) Finish(ctx context.Context, m PurgeMark, copies []string) (unknown []string, _ error) {
	ctx, cancel := p.g.a.whileOpen(ctx)
	defer cancel()
	if err := p.await(ctx, purgePatience, func() error { return p.checkEra(m) }); err != nil {
		return nil, err
	}
	if err := p.checkState(m); err != nil {
		return nil, err
	}
	if err := p.forget(ctx, m); err != nil {
		return nil, err
	}
	if err := p.remove(ctx, m, copies); err != nil {
		return nil, err
	}
	return p.audit(ctx, m)
}

// A forgetter is a state machine that drops what it remembers beside its state. The key-value machine keeps recent
// changes for watches, which a restart would end.
type forgetter interface {
	ForgetChanges(number uint64, time int64)
}

// forget leaves the replica with a state machine that remembers nothing from before the mark. Unless that is a forgetter,
// it is replaced with one that has seen only a snapshot of the new era, and the log after it.
func (p Purge) forget(ctx context.Context, m PurgeMark) error {
	if opened, _ := p.g.a.handle.OpenedAs(); opened.Capabilities.Durable {
		_, err := p.g.Shrink(ctx)
		return err
	}
	hasForgotten := false
	err := p.g.a.startAnew(ctx, func(a *applier) error {
		if f, ok := a.machine.(forgetter); ok {
			f.ForgetChanges(m.Point.Number, m.Point.Time)
			hasForgotten = true
		}
		return nil
	})
	if err != nil || hasForgotten {
		return err
	}
	if err := p.g.makeWayForRestart(ctx); err != nil {
		return err
	}
	err = p.g.a.startAnew(ctx, func(a *applier) error {
		if err := p.checkState(m); err != nil {
			return err
		}
		a.closeMachine(toShrink, nil)
		return nil
	})
	if err != nil {
		return err
	}
	return p.g.awaitRebuilt(ctx)
}

// checkEra returns nil if neither the log nor a snapshot is from before the purge's entry.
func (p Purge) checkEra(m PurgeMark) error {
	s := p.g.Eras()
	switch {
	case m.Entry == 0 || s.Now.Base < m.Entry:
		return errors.New("the replica has not entered the new era")
	case !s.Anchored || p.g.a.progress.Position() <= s.Now.Base || !p.g.a.life().IsSound():
		return errors.New("the replica's state machine does not run, or has no snapshot in the new era")
	case s.HasBefore:
		return errors.New("the replica still has the old era")
	}
	return nil
}

// checkState refuses a replica whose older files may be needed.
func (p Purge) checkState(m PurgeMark) error {
	a := p.g.a
	_, _, _, history := a.progress.Get()
	switch verdict := a.stateVerdict(); {
	case history != m.History:
		return errPurgeOvertaken
	case !a.life().IsSound() || a.life().MustStandAside() || a.snapshotsFail():
		return engine.ErrConflict.Because("the replica's state machine does not serve, or cannot write its state")
	case slices.ContainsFunc(verdict.Standings, func(s service.StateStanding) bool { return s.Damaged || s.Differs }):
		return engine.ErrConflict.Because("a check has found a replica's state corrupt or different")
	case a.upgrading.Load() != nil || a.kept.Load().isUnfinished():
		return engine.ErrConflict.Because("the group is being upgraded")
	}
	return nil
}

// remove holds the slot, so that no snapshot saves old events again. The copies go last, and beside the applier.
func (p Purge) remove(ctx context.Context, m PurgeMark, copies []string) error {
	hold, err := p.g.a.captures.reserve(ctx, forPurge)
	if err != nil {
		return err
	}
	defer hold.Release()
	if err := p.g.a.startAnew(ctx, func(a *applier) error { return p.removeBetweenBatches(a, m) }); err != nil {
		return err
	}
	dir := p.g.a.dataDir
	present, err := p.Copies()
	for _, path := range present {
		if isCopy(filepath.Base(path)) && slices.Contains(copies, path) {
			err = errors.Join(err, dir.FS.RemoveAll(path))
		}
	}
	if k := p.g.a.kept.Load(); k != nil && k.since < m.Entry {
		p.g.a.kept.CompareAndSwap(k, nil)
	}
	return errors.Join(err, dir.FS.RemoveAll(dir.Path(eventsFile)))
}

func (p Purge) removeBetweenBatches(a *applier, m PurgeMark) error {
	if err := p.checkState(m); err != nil {
		return err
	}
	a.tail.DropThrough(m.Point.Number)
	a.events.DropThrough(service.EventPosition{Number: m.Point.Number, Tick: m.Point.Position, Count: service.AllOutputs})
	forgetExceptions(a.shared)
	defer a.crashes.publishSkipped()
	return errors.Join(a.crashes.store.Purge(m.Point.Number), a.stored.Purge(m.Entry), a.staged.Purge())
}

var errCausePurged = errors.New("a purge has removed the cause, because it may quote deleted data")

// forgetExceptions drops what the state machine has said about earlier commands. The status still shows that it has failed.
func forgetExceptions(s *shared) {
	s.recorder.Forget()
	s.handle.ReplaceLossCause(errCausePurged)
	if f := s.noticeFailure.Load(); f != nil {
		s.noticeFailure.Store(&noticeFailure{errCausePurged.Error(), f.at})
	}
}

// audit reads the directory, so that success does not rest on the steps before. It waits for the temporary files that
// exist now. Later ones come from the purged state.
func (p Purge) audit(ctx context.Context, m PurgeMark) ([]string, error) {
	dir, began := p.g.a.dataDir, time.Now()
	var passing, unknown []string
	err := p.g.a.startAnew(ctx, func(a *applier) (err error) {
		passing, unknown, err = sortFiles(a, m, EraDir(dir.Root, p.g.Eras().Now.ID))
		return err
	})
	if err != nil {
		return nil, err
	}
	err = p.await(ctx, purgePatience, func() error {
		p.g.inspector.Forget(began)
		era := EraDir(dir.Root, p.g.Eras().Now.ID) // another purge or a switch may have prepared it meanwhile
		for _, path := range passing {
			if _, err := dir.FS.Lstat(path); path != era && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("%s is still in use, or cannot be removed: wait for running backups, or restart the node", path)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return unknown, errors.Join(dir.FS.SyncDir(dir.Root), dir.FS.SyncDir(dir.Path(stagedDir)))
}

// recordFiles are the small records of a replica. Those of a halt and of a failed snapshot are not among them, because
// they can quote data. A replica that runs has removed them.
var recordFiles = []string{buildsFile, copiedFile, quarantineFile, pastQuarantineFile, lullFile}

// sortFiles returns the paths that others are about to remove, and those that are not the replica's.
func sortFiles(a *applier, m PurgeMark, era string) (passing, unknown []string, _ error) {
	dir := a.dataDir
	entries, err := dir.FS.List(dir.Root)
	for _, e := range entries {
		var number uint64
		var at engine.Position
		name, path := e.Name(), dir.Path(e.Name())
		_, notKept := fmt.Sscanf(name, keptName+"\n", &number, &at)
		switch {
		case path == era, path == a.machineDir, notKept == nil && at > m.Entry:
		case IsEraDir(name) && a.cfg.Dir == "": // the engine has never used it
		case slices.ContainsFunc(recordFiles, func(record string) bool { return strings.HasPrefix(name, record) }):
		case slices.Contains([]string{stagedDir, skippedDir, resultstore.ResultsDir, resultstore.EmittedDir, eventsFile}, name):
		case isCopy(name):
			err = errors.Join(err, engine.ErrConflict.Because("%s was saved after the purge began, and stays", path))
		case IsEraDir(name), IsMachineData(name), staging.IsTemp(name):
			passing = append(passing, path)
		default:
			unknown = append(unknown, path)
		}
	}
	staged, unlisted := dir.FS.List(dir.Path(stagedDir))
	for _, e := range staged {
		if staging.IsTemp(e.Name()) {
			passing = append(passing, filepath.Join(dir.Path(stagedDir), e.Name()))
		}
	}
	return passing, unknown, errors.Join(err, unlisted)
}
