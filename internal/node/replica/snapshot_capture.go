package replica

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/cadence"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// capture captures the current state, between two batches. The caller must call Machine.Release on the result.
// With "handover", the state is for another version of the state machine, and must not become a snapshot. Only then
// can ctx ask for pages (fsm.WithPages).
func (sn *snapshotter) capture(ctx context.Context, handover bool) (*statefile.PayloadWriter, engine.Position, error) {
	if sn.machine == nil {
		return nil, 0, engine.ErrMachineDown
	}
	table := sn.st.sessions.Append(nil, sessionResultsMax, sn.st.level >= level.ResultLifetime)
	if len(table) > statefile.InfoBytesMax/2 {
		return nil, 0, engine.ErrUnsupported.Because("the session table has %d bytes, more than a snapshot can hold: lower limits.sessions or limits.session_window", len(table))
	}
	pages := handover && fsm.WantsPages(ctx) && sn.opened.Capabilities.SQL
	s, err := sn.captureMachine(handover, pages)
	if err != nil {
		return nil, 0, err
	}
	digest, err := sn.st.digests.Encode()
	if err != nil {
		s.Release()
		return nil, 0, err
	}
	return &statefile.PayloadWriter{Ctx: ctx, Machine: s, Host: sn.hostBytes(sn.at), Pages: pages, BytesPerSec: sn.cfg.Snapshots.BytesPerSec, Info: statefile.Info{
		Level: sn.st.level, Incarnation: sn.st.incarnation, Quota: sn.st.quota, NewestEvent: sn.st.newestEvent, Calls: sn.calls.Encode(),
		Number: sn.st.number, Time: sn.st.time, History: sn.st.history, Active: sn.st.active,
		MachineName: sn.opened.Name, MachineVersion: sn.opened.Version, Digest: digest, Sessions: table,
		Skipped: sn.st.skipped, SkippedAt: sn.st.skippedAt, SwitchedAt: sn.st.switchedAt, Limits: sn.st.limits, Keys: sn.st.keys.Capture(),
		Consumers: sn.st.consumers.Capture(), FormerWriters: sn.st.writers.Before(sn.opened.Version),
	}}, sn.at, nil
}

func (sn *snapshotter) captureMachine(handover, pages bool) (fsm.Snapshot, error) {
	ctx := sn.ctx
	if handover {
		ctx = fsm.WithHandover(ctx, fsm.Handover{})
	}
	if pages {
		ctx = fsm.WithPages(ctx)
	}
	s, err := sn.timedSnapshot(ctx)
	switch {
	case err == nil:
		return &monitoredSnapshot{Snapshot: s, replica: sn.shared, at: sn.at, lull: sn.lull(), handover: handover, took: sn.captures.took()}, nil
	case errors.Is(err, fsm.ErrUnsupported):
		return nil, engine.ErrUnsupported.Because("the machine %q has no snapshots", sn.opened.Name)
	case errors.Is(err, fsm.ErrUnsavable):
		return nil, sn.snapshotFailed(sn.at, err, false)
	}
	defer sn.onLost(lostIn("snapshot", err))
	return nil, sn.snapshotFailed(sn.at, err, true)
}

// timedSnapshot is the call into the state machine.
func (sn *snapshotter) timedSnapshot(ctx context.Context) (fsm.Snapshot, error) {
	sn.handle.BeginCall(time.Now(), sn.at)
	end := sn.timeCapture()
	s, err := sn.machine.Snapshot(ctx)
	sn.handle.EndCall()
	end(err == nil)
	return s, err
}

// sessionResultsMax limits the total size of the command results in a snapshot. A replica
// that starts from the snapshot needs these results for clients that repeat a
// command.
const sessionResultsMax = 256 << 20

// storeSnapshot passes a captured state to the engine and waits until it is durable.
func (s *shared) storeSnapshot(ctx context.Context, w *statefile.PayloadWriter, at engine.Position) (service.SnapshotReport, error) {
	defer w.Machine.Release()
	defer s.snapshotBytes.Store(-1)
	s.snapshotBytes.Store(0)
	w.Progress = s.snapshotBytes.Store
	if own, ok := w.Machine.(*monitoredSnapshot); ok {
		s.saveLull(own.lull)
	}
	if err := s.source.storeSnapshot(ctx, at, w); err != nil {
		return service.SnapshotReport{}, err
	}
	s.metrics.snapshots.Inc()
	s.staged.Prune(at, s.source.status().First, s.source.scan)
	rep := s.snapshotReport(&w.Info, at)
	if rep.Bytes = s.snapshotBytes.Load(); rep.Bytes > 0 { // 0 if the engine had this snapshot already
		s.retention.dropEvents()
		bytes, cost := w.Machine.(measuredSnapshot).measure()
		s.newestSnapshot.Store(&cadence.Snapshot{At: at, Bytes: max(bytes, rep.Bytes), Cost: cost, RestUntil: time.Now().Add(cadence.Rest(cost))})
	}
	return rep, nil
}

// A measuredSnapshot has been written. It knows its size before compression, and how long a state machine has worked for it.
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

// trySnapshot finds out whether the state machine can write its state, whether or not that can be trusted.
func (s *shared) trySnapshot(ctx context.Context) error {
	return s.captures.withState(ctx, forAcceptCheck, func(ctx context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
		defer w.Machine.Release()
		_, err := w.Machine.WriteTo(statefile.Within(ctx, io.Discard))
		return err
	})
}

// Checksum hashes the state machine's current state. The result also has the number of the last
// command that the state machine has executed.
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

// captureTimes is what a replica knows of its state machine's captures: how long they take, and whether one holds it up now.
// A follower that is held up sends its readers to other replicas. It is safe for concurrent use.
type captureTimes struct {
	last atomic.Pointer[lastCapture] // nil while nothing is known
	// held is true from when a capture is known to be long until the state machine has caught up after it.
	held   atomic.Bool
	inCall atomic.Bool

	mu      sync.Mutex
	clear   context.Context // ends when "held" is set; nil until somebody asks for it
	unclear context.CancelFunc
}

type lastCapture struct {
	at   engine.Position // 0 if the duration is only expected
	took time.Duration
	// isGuess says that nothing confirms the duration. That of a load can be many times too long.
	isGuess bool
}

func (c *captureTimes) took() time.Duration {
	if l := c.last.Load(); l != nil {
		return l.took
	}
	return 0
}

func (c *captureTimes) areLong() bool  { return isLong(c.took()) }
func (c *captureTimes) areShort() bool { return c.last.Load() != nil && !c.areLong() }
func (c *captureTimes) holdsUp() bool  { return c.held.Load() }

// mayBeLong reports whether captures are taken to be long only because of a guess.
func (c *captureTimes) mayBeLong() bool {
	l := c.last.Load()
	return l != nil && l.isGuess && isLong(l.took)
}

// measured returns the duration of this replica's last capture, or 0 if another is expected.
func (c *captureTimes) measured() time.Duration {
	if l := c.last.Load(); l != nil && l.at != 0 {
		return max(l.took, 1)
	}
	return 0
}

// guess takes the duration of a load for that of the next capture, if nothing else is known.
func (c *captureTimes) guess(load time.Duration) {
	c.last.CompareAndSwap(nil, &lastCapture{took: load, isGuess: true})
}

// expect takes the duration that a lender has named for that of the next capture. The lender may have guessed too.
func (c *captureTimes) expect(d time.Duration) {
	c.last.Store(&lastCapture{took: d, isGuess: c.mayBeLong()})
}

// confirm replaces a guess by the duration that another replica has measured, unless that is 0. It reports whether it has.
func (c *captureTimes) confirm(measured time.Duration) bool {
	l := c.last.Load()
	return measured != 0 && l != nil && l.isGuess && c.last.CompareAndSwap(l, &lastCapture{took: measured})
}

func (c *captureTimes) setHeld(held bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.held.Store(held); held && c.clear != nil {
		c.unclear()
		c.clear = nil
	}
}

// afterHoldUp calls a function when the replica is held up, at once if it is. See context.AfterFunc.
func (c *captureTimes) afterHoldUp(f func()) (stop func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.held.Load() {
		f()
		return func() bool { return false }
	}
	if c.clear == nil {
		c.clear, c.unclear = context.WithCancel(context.Background())
	}
	return context.AfterFunc(c.clear, f)
}

// timeCapture is called before the state machine captures, and its result afterwards.
func (sn *snapshotter) timeCapture() (end func(succeeded bool)) {
	c, began, told := &sn.captures, time.Now(), make(chan struct{})
	holdUp := func() {
		defer close(told)
		if !c.areLong() {
			c.expect(health.LongCapture)
		}
		c.setHeld(true)
		sn.changed()
	}
	c.inCall.Store(true)
	endPause := sn.pause(service.PauseSnapshot)
	stop := func() bool { return false }
	if c.areLong() {
		holdUp()
	} else {
		stop = time.AfterFunc(health.LongCapture, holdUp).Stop
	}
	return func(succeeded bool) {
		if !stop() {
			<-told
		}
		c.inCall.Store(false)
		endPause()
		if succeeded {
			c.last.Store(&lastCapture{at: sn.at, took: time.Since(began)})
		}
		sn.heldUntil = sn.queue.Committed()
		sn.endHoldUp()
	}
}

// endHoldUp is called whenever the state machine has come further.
func (sn *snapshotter) endHoldUp() {
	if sn.captures.holdsUp() && sn.at >= sn.heldUntil {
		sn.captures.setHeld(false)
	}
}

// excuseCapture amends the status of a follower that is held up: nothing is wrong with it. But a leader of an earlier
// release knows only the state, and must not take the follower for healthy.
func (s *shared) excuseCapture(m *service.MachineStatus) {
	inCall := s.captures.inCall.Load() && s.handle.BusyFor() < health.CaptureMax
	m.Capturing = s.captures.holdsUp() && (m.State == life.Running.String() || m.State == life.ShownSlow && inCall)
	if m.Capturing && s.allRead(level.Capturing) {
		m.State, m.Err = life.Running.String(), ""
	}
}

// errCapturing has a code with which nodes and clients turn to another replica.
var errCapturing = engine.ErrNotLeader.Because("this replica's machine captures its state")

// SentAway reports whether an error says that this node's replica is held up: it captures, has stalled, or cannot use its disk. See also [Staying].
func SentAway(err error) bool { return err == errCapturing || err == errStalled || err == errDiskFails }

type stayingKey struct{}

// Staying returns a context with which a stale read, or a wait for commands, events or calls, lasts through a capture or
// a load. If anything else stalls the replica, a wait is still sent away.
func Staying(ctx context.Context) context.Context { return context.WithValue(ctx, stayingKey{}, true) }

func isStaying(ctx context.Context) bool { return ctx.Value(stayingKey{}) != nil }

// canSendAway reports whether a node would take such a request to a leader.
func (s *shared) canSendAway(ctx context.Context) bool {
	if s.cfg.Borrow == nil || isStaying(ctx) {
		return false
	}
	leader := s.source.status().Leader
	return leader != "" && leader != s.cfg.Self
}

// askUnlessCapturing is ask for stale reads. It refuses those that a follower's long capture would hold up.
func (b *readBatch) askUnlessCapturing() {
	a := b.g.a
	if !a.captures.areLong() || !a.canSendAway(b.ctx) || slices.ContainsFunc(b.reads, func(q service.ReadQuery) bool { return q.NoForward }) {
		b.ask()
		return
	}
	if a.captures.holdsUp() {
		b.fail(errCapturing)
		return
	}
	ctx, cancel := context.WithCancelCause(b.ctx)
	stop := a.captures.afterHoldUp(func() { cancel(errCapturing) })
	var answered atomic.Int64
	(&readBatch{g: b.g, ctx: ctx, reads: b.reads, mayBlock: b.mayBlock, done: func(i int, answer service.Answer, err error) {
		if err != nil && context.Cause(ctx) == errCapturing {
			err = errCapturing
		}
		if answered.Add(1) == int64(len(b.reads)) {
			stop()
			cancel(nil)
		}
		b.done(i, answer, err)
	}}).ask()
}
