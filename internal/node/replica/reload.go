package replica

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/machine/reuse"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/keys"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// reload starts a machine from the newest snapshot and the log after it. A replica
// does this when it starts, when its machine was lost, and when the engine has
// installed a snapshot.
func (a *applier) reload() error {
	a.closeMachine(toLoad, nil)
	if err := a.divergence.discardRewrittenData(); err != nil {
		return err
	}
	disk := a.launcher.Budget.Disk()
	at, err := a.restoreNewest(disk)
	if err != nil {
		a.stored.NoteFailedReplay()
		return err
	}
	guardReload(&a.execution, a.machineStoredTo == 0, disk)
	if err := a.stored.Begin(a.machineStoredTo != 0); err != nil {
		return err
	}
	foreign := at > max(a.progress.Position(), a.snapshotAtOpen)
	if err := a.divergence.beginAudit(at, foreign); err != nil {
		return err
	}
	if foreign {
		// The snapshot came from another replica, and its state includes commands that
		// this replica has not executed. The replica will never have their results, so
		// their callers must get an error. Otherwise they would wait for ever.
		a.pending.FailAll(engine.ErrMaybe.Because("a snapshot from another replica took the command's place here: it may have happened"))
	}
	a.divergence.noteSource(at, foreign)
	a.retainFrom(at)
	a.at, a.snapshots.unsupported = at, false
	a.crashes.clearHaltIfCovered()
	a.stateReplacedAt(at)
	a.snapshots.schedule.Restart(at)
	a.trail.Clear()
	a.replayTo = a.crashes.resumeSkip(max(a.progress.Position(), a.queue.Committed(), a.machineStoredTo, a.divergence.quarantinedAt))
	a.handle.On(life.Loaded)
	a.serve()
	a.divergence.publishQuarantine(at)
	a.publish()
	select {
	case <-a.loaded:
	default:
		close(a.loaded)
	}
	return nil
}

// historyWitness is a machine of the simulated cluster, which compares the replicas of each history.
type historyWitness interface {
	WitnessHistory(engine.GroupIdentity, engine.UUID)
}

func (a *applier) witnessHistory() {
	if m, ok := a.machine.(historyWitness); ok {
		m.WitnessHistory(a.cfg.Identity, a.history)
	}
}

func (a *applier) serve() {
	a.witnessHistory()
	a.divergence.auditBuild()
	a.handle.Serve(a.opened, a.st.active)
}

func (s *shared) isPlayback() bool {
	_, is := s.source.(recordedLog)
	return is
}

// open starts and opens the machine that is active at this point of the log.
func (a *applier) open(purpose reuse.Purpose) error {
	if a.isPlayback() {
		purpose = reuse.Spare
	}
	var err error
	if a.machineDir, err = a.launcher.Dirs.Find(a.st.active); err != nil {
		return err
	}
	m, err := a.launcher.NewOwn(a.ctx, a.st.active.Name, a.machineDir, "")
	if err != nil {
		return fmt.Errorf("start machine: %w", err)
	}
	a.machine, a.machineGotTo = m, 0
	a.handle.Attach(m)
	if a.opened, err = a.launcher.Dirs.Open(reuse.For(a.ctx, purpose), m, a.machineDir); err != nil {
		return fmt.Errorf("open machine: %w", err)
	}
	a.noteCapabilities()
	return nil
}

// restoreNewest sets the replicated state from the newest snapshot and opens the machine
// that was active at that snapshot. It also restores the machine from the snapshot, unless
// the machine itself has stored a state that is at least as new and can be used. It gets the disk as it is now.
func (a *applier) restoreNewest(disk service.Room) (engine.Position, error) {
	a.st = replicatedState{sessions: sessions.New(a.cfg.Limits), keys: keys.New(a.cfg.Limits), quota: codec.Quota{Bytes: a.cfg.FirstQuota}}
	a.setLimits(codec.Limits{Limits: a.cfg.Limits})
	a.setLevel(max(1, a.cfg.CreatedLevel))
	a.setHistory(FirstHistory(a.cfg.Identity.ID))
	at, r, err := a.source.openSnapshot()
	if errors.Is(err, engine.ErrNoSnapshot) {
		if a.stored.MustReplay() { // the log has all of it
			a.launcher.Dirs.Abandon(a.machineDir)()
		}
		if err = a.open(reuse.Replays); err == nil {
			a.machineStoredTo, err = a.machinePosition()
		}
		return 0, err
	}
	if err != nil {
		return 0, fmt.Errorf("open snapshot: %w", err)
	}
	defer r.Close()
	p, err := statefile.OpenPayload(r)
	if err != nil {
		return 0, fmt.Errorf("snapshot at %d: %w", at, err)
	}
	defer p.Close()
	defer a.snapshots.noteLoaded(p, at)
	if err := a.adoptState(&p.Info, at); err != nil {
		return 0, err
	}
	if err := a.open(reuse.Restores); err != nil {
		return 0, err
	}
	if err := a.checkMachineName(&p.Info); err != nil {
		return 0, err
	}
	if err := checkReplacedPlugin(&p.Info, &a.opened); err != nil && !a.isPlayback() {
		return 0, err
	}
	if a.machineStoredTo, err = a.machinePosition(); err != nil {
		a.log.Warn("the machine's own data is not used", "err", err)
	}
	if !a.life().IgnoresData() && !a.stored.MustReplay() && a.machineHasStateOf(at) {
		return at, nil
	}
	if a.opened.Capabilities.Durable { // also without a position: a crash may have left files
		old := oldFilesOf(a, a.machineStoredTo)
		defer old.announce()()
		if err := old.makeWayForSnapshot(a); err != nil {
			return at, err
		}
		if a.dataDir.BytesIn(a.machineDir) <= emptyFilesBytesMax { // old files may be the last good copy
			guardReload(&a.execution, true, disk)
		}
	}
	a.machineStoredTo = 0
	if err := a.restoreMachine(p, at); err != nil {
		return at, err
	}
	a.handle.On(life.DataReplaced)
	return at, nil
}

// machinePosition is the position up to which a durable machine has stored everything.
// It returns an error if the machine's data belongs to another group, or contains a
// command that the group skipped. Then a snapshot must replace the data.
func (a *applier) machinePosition() (engine.Position, error) {
	if !a.opened.Capabilities.Durable || len(a.opened.Host) == 0 {
		return 0, nil
	}
	r, ok := codec.ReadHostRecord(a.opened.Host)
	if !ok || r.Group != a.cfg.Identity.ID {
		return 0, engine.ErrInvalid.Because("the machine %q holds data of another group: give it an empty directory of its own", a.opened.Name)
	}
	if err := a.crashes.guard.CheckStored(r.At, r.SkippedAt); err != nil {
		return 0, err
	}
	// The replay begins after the last command that the machine has stored. Commands that were
	// skipped before that point are not in the replay, so take their numbers from the machine's
	// data.
	a.crashes.guard.SetStored(r.SkippedAt)
	a.addSkipped(r.Skipped...)
	a.st.skippedAt, a.machineGotTo = poison.AddRecent(a.st.skippedAt, r.SkippedAt...), r.At
	return r.At, nil
}

// adoptState takes over the replicated state from a snapshot.
func (a *applier) adoptState(info *statefile.Info, at engine.Position) error {
	a.st.number, a.st.time, a.st.active = info.Number, info.Time, info.Active
	a.setLevel(max(a.st.level, info.Level))
	a.st.adoptWriters(info)
	a.st.skippedAt, a.st.switchedAt = info.SkippedAt, info.SwitchedAt
	a.addSkipped(info.Skipped...)
	a.setHistory(info.History)
	a.setIncarnation(info.Incarnation)
	if info.Quota.At != 0 {
		a.st.quota = info.Quota
	}
	a.setLimits(a.st.limits.After(info.Limits))
	err := errors.Join(a.st.sessions.Decode(info.Sessions, info.Time), a.st.keys.Load(info.Keys), a.st.consumers.Load(info.Consumers))
	info.Keys = nil                                             // the table has a copy
	if a.st.newestEvent = info.NewestEvent; info.Calls == nil { // an earlier format does not tell
		a.st.newestEvent = service.EventPosition{Number: info.Number, Tick: at, Count: service.AllOutputs}
	}
	if err == nil {
		err = a.retainSnapshot(info, at)
	}
	return errors.Join(err, a.st.digests.Decode(info.Digest))
}

func (a *applier) setHistory(agreed engine.UUID) {
	a.st.history, a.history = agreed, historyOf(a.cfg.Identity, agreed)
}

func (a *applier) checkMachineName(info *statefile.Info) error {
	if info.MachineName != a.opened.Name {
		return engine.ErrInvalid.Because("the snapshot is of machine %q, the group's machine is %q", info.MachineName, a.opened.Name)
	}
	return nil
}

// checkReplacedPlugin keeps a replica's snapshot from a plugin whose file was replaced by an earlier version. No trial has
// seen that change. Snapshots of lower levels load as they always have. So does one for a state machine inside the node,
// whose versions mix during a rolling restart.
func checkReplacedPlugin(snapshot *statefile.Info, opened *fsm.Opened) error {
	if snapshot.Level < level.FormerWriters || snapshot.Number == 0 || opened.Capabilities.SQL || !fsmhandle.BuildOf(opened).IsPlugin() {
		return nil
	}
	if err := snapshot.FormerWriters.With(snapshot.MachineVersion).CheckNext(opened.Version); err != nil {
		return fmt.Errorf("the plugin was replaced: %w. Put version %q back and restart the node. To go back all the same, "+
			"then give this build a block of its own, and use 'diarchy group upgrade --allow-downgrade'", err, snapshot.MachineVersion)
	}
	return nil
}

func (a *applier) restoreMachine(p *statefile.PayloadReader, at engine.Position) error {
	host, info := a.hostFor(at), p.Info
	if a.st.level >= level.NumbersJump {
		// These differ only for a backup. The machine gets what the group's next snapshot will
		// tell a replica that starts from it.
		info.Number, info.Time = a.st.number, a.st.time
	}
	a.handle.SetRestoring(p)
	defer a.handle.SetRestoring(nil)
	began := time.Now()
	err := instance.Restore(a.ctx, a.machine, &info, io.TeeReader(unlessAside{p, a.shared}, &a.reloadGuard), host)
	if took := time.Since(began); err == nil && isLong(took) {
		a.captures.guess(took)
	}
	return err
}
