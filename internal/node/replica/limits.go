package replica

import (
	"errors"
	"fmt"
	"math"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/machine/reuse"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// Like the quota, the limits are part of the replicated state. They begin as GroupConfig.Limits, and change at a
// codec.ControlLimits. A restored backup does not change them.

// Limits returns the limits at this replica's position, with their service.GroupInfo.LimitsAt.
func (g *Group) Limits() (_ service.Limits, at uint64) {
	l := g.a.limits.Load()
	return l.Limits, l.At
}

// WantLimits is like WantQuota.
func (g *Group) WantLimits(l service.Limits, at uint64) {
	u := &g.a.usage
	u.mu.Lock()
	isNew := at > u.wantedLimits.At
	if isNew {
		u.wantedLimits = codec.Limits{Limits: l, At: at}
	}
	u.mu.Unlock()
	if isNew {
		g.leaderLoop.wake()
	}
}

// nextLimits returns the codec.ControlLimits that is due, or nil.
func (s *shared) nextLimits() []byte {
	u := &s.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.wantedLimits.At <= u.now.LimitsAt || s.level.Load() < level.LimitChanges {
		return nil
	}
	return u.wantedLimits.Append([]byte{byte(codec.ControlLimits)})
}

func (a *applier) setLimits(l codec.Limits) {
	a.st.limits = l
	a.st.sessions.RaiseLimits(l.Limits)
	a.st.keys.SetLimits(l.Limits)
	a.limits.Store(&l)
}

// changeLimits executes a codec.ControlLimits.
func (a *applier) changeLimits(d *codec.Decoder, at engine.Position) error {
	before := a.st.limits
	next := before.After(d.Limits())
	if d.Bad {
		return unknownEntry(at, errUnknownControl)
	}
	a.st.keys.Expire(a.st.time) // by the old retention
	a.setLimits(next)
	if next != before && a.isNew(at) {
		a.log.Info("the group has other limits", "limits", next.WithAllDefaults(), "number", a.st.number)
	}
	if _, isTold := a.machine.(fsm.Limited); !isTold || a.launcher.Limits == nil || next.ResultBytes == before.ResultBytes {
		return nil
	}
	return a.tellLimits(at)
}

// failedReopens counts how often the machine was lost at a change of the limits.
type failedReopens struct {
	at    engine.Position
	count int
}

const reopensMax = 3

// tellLimits replaces the machine by one with the same state, because each gets its limits only once.
//
// A machine with a bug in saving or loading its state would stop the whole group here for ever. So it goes on with the
// limits that it has got. If it uses them, and the bug spares some replicas, the digests show that. A fault of the node
// is never passed over.
func (a *applier) tellLimits(at engine.Position) error {
	if a.reopens.at != at {
		a.reopens = failedReopens{at: at}
	}
	err := fmt.Errorf("%w: it was lost each time", errCannotReopen)
	if a.reopens.count < reopensMax {
		err = a.reopenMachine(at)
	}
	switch {
	case err == nil:
		a.reopens = failedReopens{}
		a.serve()
		a.snapshots.schedule.Urge(at) // so that no replay has to do this again
		return nil
	case errors.Is(err, errCannotReopen):
		a.log.Error("the state machine gets the new limits only at a later start", "err", err)
		return nil
	case errors.Is(err, fsm.ErrLost) && !a.life().MustStandAside():
		a.reopens.count++
	}
	return fmt.Errorf("restart for new limits: %w", err)
}

// errCannotReopen leaves the machine unharmed.
var errCannotReopen = errors.New("it cannot be started again with its state")

// reopenMachine never has two states in memory.
func (a *applier) reopenMachine(at engine.Position) error {
	if a.opened.Capabilities.Durable && !a.isPlayback() { // a playback may give each machine another directory
		return a.reopenOnData(at)
	}
	hold, err := a.captures.reserveBetweenJobs(forLimits, a.runQueuedJobs)
	if err != nil {
		return err
	}
	defer hold.Release()
	file, err := a.staged.Temp(staging.Accepted)
	if err != nil {
		return err
	}
	defer file.Remove()
	if err := a.saveMachine(file); err != nil {
		return err
	}
	a.handle.BeginLoad(at)
	defer a.handle.EndCall()
	p, err := statefile.OpenPayload(file)
	if err != nil {
		return err
	}
	defer p.Close()
	a.closeMachine(toReopen, nil)
	if err := a.open(reuse.Restores); err != nil {
		return err
	}
	return a.restoreMachine(p, at)
}

// saveMachine writes a payload at full speed, because commands wait.
func (a *applier) saveMachine(file *staging.File) error {
	w, _, err := a.snapshots.capture(a.ctx, false)
	out := &watchedWriter{Writer: file}
	if err == nil {
		w.Info.Keys, w.Info.Consumers, w.BytesPerSec = nil, nil, math.MaxInt64
		_, err = w.WriteTo(out)
		w.Machine.Release()
	}
	switch failure := a.snapshotFailures.last.Load(); {
	case err == nil:
		return file.Rewind()
	case out.failed.Load() || a.ctx.Err() != nil:
		return file.Blame(err)
	case a.machine == nil || failure != nil && failure.Fatal:
		return lostIn("snapshot", err)
	}
	return fmt.Errorf("%w: %w", errCannotReopen, err)
}

func (a *applier) reopenOnData(at engine.Position) error {
	a.handle.BeginLoad(at)
	defer a.handle.EndCall()
	had := a.machineGotTo
	a.stateReplacedAt(at) // a snapshot that is being written may take minutes, so it ends without blame
	a.closeMachine(toReopen, nil)
	if err := a.open(reuse.Replays); err != nil {
		return err
	}
	if stored, _ := codec.ReadHostRecord(a.opened.Host); stored.At != had {
		return fmt.Errorf("%w: its data ends at position %d, and not at %d", fsm.ErrLost, stored.At, had)
	}
	a.machineGotTo = had
	return nil
}
