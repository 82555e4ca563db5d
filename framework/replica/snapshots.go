package replica

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/cadence"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// isSnapshotDue reports whether enough was applied since the last snapshot, or the pause after a failure has ended.
func (a *applier) isSnapshotDue() bool {
	if f := a.state.unsaved.last.Load(); f != nil {
		return f.untilRetry(a.runningSince) <= 0
	}
	newest := a.newestSnapshot.Load()
	a.schedule.Cover(newest.At, a.at)
	return a.schedule.IsDue(newest, a.consensus.volatile(), time.Now)
}

// snapshotIfDue starts a snapshot if one is due. Only the applier's goroutine may call it.
func (a *applier) snapshotIfDue() {
	// The slot comes first, because the snapshot that is being written changes what is due.
	if a.noSnapshots || a.isDistrusted() || len(a.snapshotSlot) > 0 || !a.isSnapshotDue() || !a.life().IsSound() {
		return
	}
	if a.kept.Load().isUnfinished() {
		return // after a crash, only a replay from the last snapshot could finish it
	}
	if a.leavesSnapshotToFollower() {
		return
	}
	select {
	case a.snapshotSlot <- struct{}{}:
	default:
		return // another snapshot is being written
	}
	// A try that has not failed anew ends the failure, even if the engine has not asked for the bytes. Or it would be due for ever.
	// One that a crash of a command has interrupted proves nothing.
	before := a.state.unsaved.last.Load()
	end := func(err error) {
		a.forgetUnsaved(func(f *failedSnapshot) bool {
			return f == before && a.ctx.Err() == nil && !errors.Is(err, engine.ErrMachineDown)
		})
		<-a.snapshotSlot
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
	go func() {
		_, err := a.storeSnapshot(a.ctx, w, at)
		if err != nil && a.ctx.Err() == nil {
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
		Skipped: a.st.skipped, SkippedAt: a.st.skippedAt, SwitchedAt: a.st.switchedAt,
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
	a.state.begin(time.Now(), a.at)
	end := a.timeCapture()
	s, err := a.machine.Snapshot(ctx)
	a.state.end()
	end(err == nil)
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
	if err := s.consensus.storeSnapshot(ctx, at, w); err != nil {
		return service.SnapshotReport{}, err
	}
	s.metrics.snapshots.Inc()
	s.staged.Prune(at, s.consensus.status().First)
	rep := s.snapshotReport(&w.Info, at)
	if rep.Bytes = s.snapshotBytes.Load(); rep.Bytes > 0 { // 0 if the engine had this snapshot already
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

// A captureFunc gets a captured state, and must release it.
type captureFunc func(context.Context, *statefile.PayloadWriter, engine.Position) error

// captureNow captures the current state and calls the given function with it. No other
// snapshot is written until the function returns. The function's context ends when ctx ends
// or the replica is closed.
func (s *shared) captureNow(ctx context.Context, f captureFunc) error {
	return s.captureAs(ctx, &captureJob{}, f)
}

// handOverNow is captureNow for another version of the machine.
func (s *shared) handOverNow(ctx context.Context, f captureFunc) error {
	return s.captureAs(ctx, &captureJob{handover: true}, f)
}

// trySnapshot finds out whether the machine can write its state, whether or not that can be trusted.
func (s *shared) trySnapshot(ctx context.Context) error {
	return s.captureAs(ctx, &captureJob{staysHere: true}, func(ctx context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
		defer w.Machine.Release()
		_, err := w.Machine.WriteTo(statefile.Within(ctx, io.Discard))
		return err
	})
}

func (s *shared) takeSnapshotSlot(ctx context.Context) error {
	select {
	case s.snapshotSlot <- struct{}{}:
		return nil
	case <-ctx.Done():
		return engine.ErrDeadline.Because("another snapshot is being written: %v", ctx.Err())
	case <-s.ctx.Done():
		return engine.ErrStopped
	}
}

func (s *shared) captureAs(ctx context.Context, j *captureJob, f captureFunc) error {
	if err := s.takeSnapshotSlot(ctx); err != nil {
		return err
	}
	return s.captureInSlot(ctx, j, f)
}

// captureInSlot gets the token of snapshotSlot from its caller, and returns it.
func (s *shared) captureInSlot(ctx context.Context, j *captureJob, f captureFunc) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	j.s, j.ctx, j.got = s, ctx, make(chan captured, 1)
	s.ring.do(j.run)
	var c captured
	select {
	case c = <-j.got:
	case <-ctx.Done():
		if j.claimed.CompareAndSwap(false, true) {
			if s.ctx.Err() != nil {
				return engine.ErrStopped
			}
			return engine.ErrDeadline.Because("the machine was busy: %v", context.Cause(ctx))
		}
		c = <-j.got // the applier has claimed the job, so the result follows at once
	}
	defer func() { <-s.snapshotSlot }()
	if c.err != nil {
		return c.err
	}
	return f(ctx, c.w, c.at)
}

// captureJob is a caller's request for a capture. Either the applier claims it and
// delivers the state, or the caller claims it and stops waiting. There is at most one
// request at a time, because the caller holds the token of snapshotSlot.
type captureJob struct {
	s         *shared
	ctx       context.Context
	handover  bool
	staysHere bool // the state does not leave the replica, so the gate has no say
	claimed   atomic.Bool
	got       chan captured // capacity 1
}

type captured struct {
	w   *statefile.PayloadWriter
	at  engine.Position
	err error
}

// run is called by the applier, between two batches.
func (j *captureJob) run(a *applier) {
	var c captured
	if a == nil {
		c.err = engine.ErrStopped
	} else if !j.claimed.Load() {
		if !j.staysHere {
			c.err = a.checkGate(life.Capture)
		}
		if c.err == nil {
			c.w, c.at, c.err = a.capture(j.ctx, j.handover)
		}
	}
	if j.claimed.CompareAndSwap(false, true) {
		j.got <- c
		return
	}
	if c.w != nil {
		c.w.Machine.Release()
	}
	<-j.s.snapshotSlot
}

// Snapshot takes a snapshot now and returns when it is durable. A leader may store a follower's instead.
func (g *Group) Snapshot(ctx context.Context) (service.SnapshotReport, error) {
	return g.a.snapshotOf(ctx, g.a.borrower.presentState)
}

// snapshotHere takes a snapshot of this replica's own machine, however long that takes.
func (s *shared) snapshotHere(ctx context.Context) (service.SnapshotReport, error) {
	return s.snapshotOf(ctx, s.captureNow)
}

func (s *shared) snapshotOf(ctx context.Context, state stateSource) (rep service.SnapshotReport, err error) {
	err = state(ctx, func(ctx context.Context, w *statefile.PayloadWriter, at engine.Position) error {
		rep, err = s.storeSnapshot(ctx, w, at)
		return err
	})
	return rep, err
}

// Checksum hashes the machine's current state. The result also has the number of the last
// command that the machine has executed.
func (g *Group) Checksum(ctx context.Context) (sum service.Checksum, err error) {
	err = g.a.captureNow(ctx, func(ctx context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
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
