package replica

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/storage"
)

// A state machine that cannot write its state still executes commands, and the log has them all. So the replica
// serves on without snapshots. It seldom retries, because a try may cost a restart of the state machine and a
// replay. The ways out are an upgrade, for which the state machine may hand over what it cannot save (fsm.Handover),
// and upgrade_replay.go. A disk that refuses a snapshot is the engine's matter, and does not count here.

// snapshotFailures remembers that a replica's state machine cannot write its state. It is safe for concurrent use.
type snapshotFailures struct {
	last       atomic.Pointer[failedSnapshot] // nil unless the newest try has failed; never modified
	mu         sync.Mutex                     // held while "last" and its file are changed
	replacedAt atomic.Uint64                  // the states before this position no longer matter
}

// failedSnapshot is saved on disk, so that a restart of the node neither hides it nor resets the backoff.
type failedSnapshot struct {
	service.SnapshotFailure
	At     engine.Position `json:"at"`
	Pauses int             `json:"pauses"` // have begun so far
	// Doubtful is true for a first death of the state machine, which a command or a signal may have caused.
	Doubtful bool      `json:"doubtful,omitempty"`
	next     time.Time // the earliest time of the next try; zero after a restart of the node
}

const snapshotFailureFile = "unsaved.json"

// snapshotBackoff has the pauses between tries. The last one is repeated. The first is short, for failures by chance.
var snapshotBackoff = [...]time.Duration{5 * time.Second, 30 * time.Second, 3 * time.Minute, 20 * time.Minute, time.Hour}

func (f *failedSnapshot) pause() time.Duration {
	return snapshotBackoff[min(max(f.Pauses, 1), len(snapshotBackoff))-1]
}

// untilRetry returns how long the next try must wait. A state machine serves for a while first, however long its replay took.
func (f *failedSnapshot) untilRetry(runningSince time.Time) time.Duration {
	return max(time.Until(f.next), time.Until(runningSince.Add(min(f.pause(), time.Minute))))
}

// status returns nil unless the state machine is known to be at fault.
func (f *failedSnapshot) status() *service.SnapshotFailure {
	if f == nil || f.Doubtful {
		return nil
	}
	return &f.SnapshotFailure
}

// refusal is the error for those who ask for the state. Nodes and clients retry only while it is doubtful.
func (f *failedSnapshot) refusal(group string) error {
	if f.Doubtful {
		return engine.ErrMachineDown.Because("%s", f.Cause)
	}
	return engine.ErrConflict.Because("%s: %s; see 'diarchy group status %s'", cannotWrite, f.Cause, group)
}

// cannotWrite is in that refusal even after a plugin or another node has passed it on.
const cannotWrite = "the machine cannot write its state"

// snapshotFailed records that the state machine could not write its state of a position, and returns the error for the caller.
func (s *shared) snapshotFailed(at engine.Position, cause error, fatal bool) error {
	u := &s.snapshotFailures
	u.mu.Lock()
	defer u.mu.Unlock()
	f := &failedSnapshot{At: at, Doubtful: errors.Is(cause, fsm.ErrLost), SnapshotFailure: service.SnapshotFailure{
		Cause: service.ValidText(fmt.Sprintf("%.2000s", cause)), Tries: 1, Since: time.Now(), Fatal: fatal,
	}}
	_, threw := errors.AsType[*fsm.Crash](cause)                         // in a batch that ran meanwhile
	if threw || uint64(at) < u.replacedAt.Load() || s.ctx.Err() != nil { // the replica has closed that state machine
		return engine.ErrMachineDown.Because("%s", f.Cause)
	}
	if before := u.last.Load(); before != nil {
		f.Tries, f.Since, f.Doubtful, f.next, f.Pauses = before.Tries+1, before.Since, false, before.next, before.Pauses
	}
	if !time.Now().Before(f.next) { // otherwise somebody has asked during the pause, which does not prolong it
		f.Pauses++
		f.next = time.Now().Add(f.pause() + rand.N(f.pause()/2)) // so that the replicas do not lose their state machines together
	}
	u.last.Store(f)
	s.log.Error("the machine cannot write its state, so the log grows", "err", cause, "tries", f.Tries, "retry_in", time.Until(f.next).Round(time.Second))
	if err := storage.WriteJSON(s.dataDir.FS, s.dataDir.Path(snapshotFailureFile), f); err != nil {
		s.log.Warn("record that snapshots fail", "err", err)
	}
	s.changed()
	s.queue.Notify() // the applier must wake up for the next try
	if errors.Is(cause, fsm.ErrDamaged) {
		return s.noteCorruption(cause)
	}
	return f.refusal(s.cfg.Identity.Name)
}

// stateWasWritten forgets the last failure.
func (s *shared) stateWasWritten() {
	s.clearSnapshotFailure(func(*failedSnapshot) bool { return true })
}

// stateReplacedAt forgets a failure from before an upgrade, a restore or a snapshot at a position. A replay
// passes older ones too, which change nothing.
func (s *shared) stateReplacedAt(at engine.Position) {
	s.handle.NoteChange(at)
	s.snapshotFailures.replacedAt.Store(uint64(at))
	s.clearSnapshotFailure(func(f *failedSnapshot) bool { return f.At < at })
}

func (s *shared) clearSnapshotFailure(isOver func(*failedSnapshot) bool) {
	u := &s.snapshotFailures
	u.mu.Lock()
	defer u.mu.Unlock()
	if f := u.last.Load(); f == nil || !isOver(f) {
		return
	}
	u.last.Store(nil)
	s.log.Info("snapshots no longer fail")
	if err := s.dataDir.FS.Remove(s.dataDir.Path(snapshotFailureFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("remove the record that snapshots fail", "err", err)
	}
	s.changed()
}

// loadSnapshotFailure loads the failure from before a restart. A file that cannot be read costs one more try.
func (s *shared) loadSnapshotFailure() {
	if f := new(failedSnapshot); storage.ReadJSON(s.dataDir.FS, s.dataDir.Path(snapshotFailureFile), f) == nil {
		s.snapshotFailures.last.Store(f)
	}
}

// snapshotsFail reports whether the newest try has failed. Then only the applier and an operator try again.
func (s *shared) snapshotsFail() bool { return s.snapshotFailures.last.Load() != nil }

// A monitoredSnapshot tells its replica whether the state machine could write it, and how long that took.
type monitoredSnapshot struct {
	fsm.Snapshot
	replica  *shared
	at       engine.Position
	lull     lull
	handover bool          // then it proves nothing if the state machine succeeds
	took     time.Duration // the capture, and the state machine's part of WriteTo
	bytes    int64
}

func (s *monitoredSnapshot) measure() (int64, time.Duration) { return s.bytes, s.took }

func (s *monitoredSnapshot) WriteTo(w io.Writer) (int64, error) {
	out, began := &watchedWriter{Writer: w}, time.Now()
	n, err := s.Snapshot.WriteTo(out)
	s.took, s.bytes = s.took+time.Since(began)-time.Duration(out.took.Load()), out.bytes.Load()
	switch {
	case out.failed.Load():
	case err != nil:
		err = s.replica.snapshotFailed(s.at, err, errors.Is(err, fsm.ErrLost))
	case !s.handover:
		s.replica.stateWasWritten()
	}
	return n, err
}

// A watchedWriter counts the bytes. It notes whether a write has failed, and how long the writes took: the state machine
// is to blame for neither.
type watchedWriter struct {
	io.Writer
	failed      atomic.Bool
	took, bytes atomic.Int64
}

func (w *watchedWriter) Write(b []byte) (int, error) {
	began := time.Now()
	n, err := w.Writer.Write(b)
	w.bytes.Add(int64(n))
	w.took.Add(int64(time.Since(began)))
	if err != nil {
		w.failed.Store(true)
	}
	return n, err
}
