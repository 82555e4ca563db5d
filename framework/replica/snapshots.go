package replica

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/cadence"
	"github.com/diarchy/diarchy/framework/replica/internal/events"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// isSnapshotDue reports whether enough was applied since the last snapshot, or the pause after a failure has ended.
// An early snapshot is due only because of what the log costs.
func (a *applier) isSnapshotDue() (due, early bool) {
	if f := a.unsaved.last.Load(); f != nil {
		return f.untilRetry(a.runningSince) <= 0, false
	}
	newest, volatile := a.newestSnapshot.Load(), a.source.volatile()
	a.schedule.Cover(newest.At, a.at)
	if a.schedule.IsDue(newest, volatile, time.Now) {
		return true, false
	}
	// Until the next snapshot, the former build can undo what a replay has changed.
	if volatile || a.at < a.replayTo || a.audit.OnProbation() || a.audit.Found != nil {
		return false, false
	}
	a.schedule.Measure(a.at, a.source.logBytes, time.Now)
	early = a.schedule.IsDueEarly(newest, a.usage.now.Size, time.Now) // only this goroutine writes the usage
	return early, early
}

// countWork tells the schedule how long a call has taken. A durable machine does not repeat it after a restart.
func (a *applier) countWork(took time.Duration) {
	if !a.opened.Capabilities.Durable {
		a.schedule.AddWork(took)
	}
}

// snapshotIfDue starts a snapshot if one is due. Only the applier's goroutine may call it.
func (a *applier) snapshotIfDue() {
	a.stored.Prune(a.newestSnapshot.Load().At)
	// The slot comes first, because the snapshot that is being written changes what is due.
	if a.noSnapshots || a.isDistrusted() || a.captures.areBusy() {
		return
	}
	due, early := a.isSnapshotDue()
	if !due || !a.life().IsSound() {
		return
	}
	if a.kept.Load().isUnfinished() {
		return // after a crash, only a replay from the last snapshot could finish it
	}
	if a.needsOldSnapshot() || a.leavesSnapshotToFollower() {
		return
	}
	hold := a.captures.tryReserve(forOwnSnapshot)
	if hold == nil {
		return // another snapshot is being written
	}
	// A try that has not failed anew ends the failure, even if the engine has not asked for the bytes. Or it would be due for ever.
	// One that a crash of a command has interrupted proves nothing.
	before := a.unsaved.last.Load()
	end := func(err error) {
		a.forgetUnsaved(func(f *failedSnapshot) bool {
			return f == before && a.ctx.Err() == nil && !errors.Is(err, engine.ErrMachineDown)
		})
		hold.Release()
	}
	w, at, err := a.capture(a.ctx, false)
	if err != nil {
		end(err)
		a.noSnapshots = errors.Is(err, engine.ErrUnsupported)
		if a.noSnapshots {
			a.log.Warn("no snapshots are possible, so the log of this group grows without limit", "err", err)
		}
		return
	}
	a.schedule.Restart(at)
	var recent events.Excerpt
	if early && !a.opened.Capabilities.Durable {
		recent = a.events.Excerpt(savedEventBytes)
	}
	go func() {
		_, err := a.storeSnapshot(a.ctx, w, at)
		if err == nil {
			a.retention.saveEvents(recent, at)
		} else if a.ctx.Err() == nil {
			a.log.Error("snapshot failed", "position", at, "err", err)
		}
		end(err)
	}()
}

// capture captures the current state, between two batches. Only the applier's goroutine may
// call it. The caller must call Machine.Release on the result.
// With "handover", the state is for another version of the machine, and must not become a snapshot. Only then
// can ctx ask for pages (fsm.WithPages).
func (a *applier) capture(ctx context.Context, handover bool) (*statefile.PayloadWriter, engine.Position, error) {
	if a.machine == nil {
		return nil, 0, engine.ErrMachineDown
	}
	table := a.st.sessions.Append(nil, sessionResultsMax)
	if len(table) > statefile.InfoBytesMax/2 {
		return nil, 0, engine.ErrUnsupported.Because("the session table has %d bytes, more than a snapshot can hold: lower limits.sessions or limits.session_window", len(table))
	}
	pages := handover && fsm.WantsPages(ctx) && a.opened.Capabilities.SQL
	s, err := a.captureMachine(handover, pages)
	if err != nil {
		return nil, 0, err
	}
	digest, err := a.st.digests.Encode()
	if err != nil {
		s.Release()
		return nil, 0, err
	}
	return &statefile.PayloadWriter{Ctx: ctx, Machine: s, Host: a.hostBytes(a.at), Pages: pages, BytesPerSec: a.cfg.Snapshots.BytesPerSec, Info: statefile.Info{
		Level: a.st.level, Incarnation: a.st.incarnation, Quota: a.st.quota, NewestEvent: a.st.newestEvent, Calls: a.calls.Encode(),
		Number: a.st.number, Time: a.st.time, History: a.st.history, Active: a.st.active,
		MachineName: a.opened.Name, MachineVersion: a.opened.Version, Digest: digest, Sessions: table,
		Skipped: a.st.skipped, SkippedAt: a.st.skippedAt, SwitchedAt: a.st.switchedAt, Limits: a.st.limits, Keys: a.st.keys.Capture(),
		Consumers: a.st.consumers.Capture(),
	}}, a.at, nil
}

func (a *applier) captureMachine(handover, pages bool) (fsm.Snapshot, error) {
	ctx := a.ctx
	if handover {
		ctx = fsm.WithHandover(ctx, fsm.Handover{})
	}
	if pages {
		ctx = fsm.WithPages(ctx)
	}
	s, err := a.timedSnapshot(ctx)
	switch {
	case err == nil:
		return &judgedSnapshot{Snapshot: s, replica: a.shared, at: a.at, lull: a.lull(), handover: handover, took: a.captures.took()}, nil
	case errors.Is(err, fsm.ErrUnsupported):
		return nil, engine.ErrUnsupported.Because("the machine %q has no snapshots", a.opened.Name)
	case errors.Is(err, fsm.ErrUnsavable):
		return nil, a.snapshotFailed(a.at, err, false)
	}
	defer a.machineLost(lostIn("snapshot", err))
	return nil, a.snapshotFailed(a.at, err, true)
}

// timedSnapshot is the call into the machine.
func (a *applier) timedSnapshot(ctx context.Context) (fsm.Snapshot, error) {
	a.handle.BeginCall(time.Now(), a.at)
	end := a.timeCapture()
	s, err := a.machine.Snapshot(ctx)
	a.handle.EndCall()
	end(err == nil)
	return s, err
}

// sessionResultsMax limits the total size of the command results in a snapshot. A replica
// that starts from the snapshot needs these results to answer clients that repeat a
// command.
const sessionResultsMax = 256 << 20

// storeSnapshot passes a captured state to the engine and waits until it is durable.
func (s *shared) storeSnapshot(ctx context.Context, w *statefile.PayloadWriter, at engine.Position) (service.SnapshotReport, error) {
	defer w.Machine.Release()
	defer s.snapshotBytes.Store(-1)
	s.snapshotBytes.Store(0)
	w.Progress = s.snapshotBytes.Store
	if own, ok := w.Machine.(*judgedSnapshot); ok {
		s.saveLull(own.lull)
	}
	if err := s.source.storeSnapshot(ctx, at, w); err != nil {
		return service.SnapshotReport{}, err
	}
	s.metrics.snapshots.Inc()
	s.staged.Prune(at, s.source.status().First)
	rep := s.snapshotReport(&w.Info, at)
	if rep.Bytes = s.snapshotBytes.Load(); rep.Bytes > 0 { // 0 if the engine had this snapshot already
		s.retention.dropEvents()
		bytes, cost := w.Machine.(measuredSnapshot).measure()
		s.newestSnapshot.Store(&cadence.Snapshot{At: at, Bytes: max(bytes, rep.Bytes), Cost: cost, RestUntil: time.Now().Add(cadence.Rest(cost))})
	}
	return rep, nil
}

// A measuredSnapshot has been written. It knows its size before compression, and how long a machine has worked for it.
type measuredSnapshot interface {
	measure() (bytes int64, took time.Duration)
}

func (s *shared) snapshotReport(info *statefile.Info, at engine.Position) service.SnapshotReport {
	return service.SnapshotReport{
		Number: info.Number, Position: at, History: historyOf(s.cfg.Identity, info.History),
		MachineName: info.MachineName, MachineVersion: info.MachineVersion, Skipped: info.Skipped,
	}
}

// Snapshot takes a snapshot now and returns when it is durable. A leader may store a follower's instead.
func (g *Group) Snapshot(ctx context.Context) (service.SnapshotReport, error) {
	return g.a.takeSnapshot(ctx, forSnapshot)
}

// takeSnapshot stores the present state as a snapshot.
func (s *shared) takeSnapshot(ctx context.Context, p purpose) (rep service.SnapshotReport, err error) {
	err = s.captures.withState(ctx, p, func(ctx context.Context, w *statefile.PayloadWriter, at engine.Position) error {
		s.retention.requested.Store(p != forFeed)
		defer s.retention.requested.Store(false)
		rep, err = s.storeSnapshot(ctx, w, at)
		return err
	})
	return rep, err
}

// trySnapshot finds out whether the machine can write its state, whether or not that can be trusted.
func (s *shared) trySnapshot(ctx context.Context) error {
	return s.captures.withState(ctx, forAcceptCheck, func(ctx context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
		defer w.Machine.Release()
		_, err := w.Machine.WriteTo(statefile.Within(ctx, io.Discard))
		return err
	})
}

// Checksum hashes the machine's current state. The result also has the number of the last
// command that the machine has executed.
func (g *Group) Checksum(ctx context.Context) (sum service.Checksum, err error) {
	err = g.a.captures.withState(ctx, forChecksum, func(ctx context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
		defer w.Machine.Release()
		h := sha256.New()
		if _, err := w.Machine.WriteTo(statefile.Within(ctx, h)); err != nil {
			return err
		}
		sum = service.Checksum{
			Number: w.Info.Number, History: historyOf(g.cfg.Identity, w.Info.History),
			SHA256: hex.EncodeToString(h.Sum(nil)),
		}
		return nil
	})
	return sum, err
}
