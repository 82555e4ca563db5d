package replica

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// captureTimes is what a replica knows of its machine's captures: how long they take, and whether one holds it up now.
// A follower that is held up sends its readers to other replicas. It is safe for concurrent use.
type captureTimes struct {
	last atomic.Pointer[lastCapture] // nil while nothing is known
	// held is true from when a capture is known to be long until the machine has made up for it.
	held   atomic.Bool
	inCall atomic.Bool

	mu      sync.Mutex
	clear   context.Context // ends when "held" is set; nil until somebody asks for it
	unclear context.CancelFunc
}

type lastCapture struct {
	at   engine.Position // 0 if the duration is only expected
	took time.Duration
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

// expect takes the duration of a follower's capture, or of a load, for that of the next capture.
func (c *captureTimes) expect(d time.Duration) { c.last.Store(&lastCapture{took: d}) }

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

// timeCapture is called before the machine captures, and its result afterwards.
// Only the applier's goroutine may call them.
func (a *applier) timeCapture() (end func(succeeded bool)) {
	c, began, told := &a.captures, time.Now(), make(chan struct{})
	holdUp := func() {
		defer close(told)
		if !c.areLong() {
			c.expect(health.LongCapture)
		}
		c.setHeld(true)
		a.changed()
	}
	c.inCall.Store(true)
	endPause := a.pause(service.PauseSnapshot)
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
			c.last.Store(&lastCapture{a.at, time.Since(began)})
		}
		a.heldUntil = a.queue.Committed()
		a.endHoldUp()
	}
}

// endHoldUp is called whenever the machine has come further.
func (a *applier) endHoldUp() {
	if a.captures.holdsUp() && a.at >= a.heldUntil {
		a.captures.setHeld(false)
	}
}

// excuseCapture amends the status of a follower that is held up: nothing is wrong with it. But a leader of an earlier
// release knows only the state, and must not take the follower for fit.
func (s *shared) excuseCapture(m *service.MachineStatus) {
	inCall := s.captures.inCall.Load() && s.handle.BusyFor() < health.CaptureMax
	m.Capturing = s.captures.holdsUp() && (m.State == life.Running.String() || m.State == life.ShownSlow && inCall)
	if m.Capturing && s.allRead(level.Capturing) {
		m.State, m.Err = life.Running.String(), ""
	}
}

// errCapturing has a code with which nodes and clients turn to another replica.
var errCapturing = engine.ErrNotLeader.Because("this replica's machine captures its state")

// SentAway reports whether an error says that this node's replica is held up: it captures, or has stalled. See also [Staying].
func SentAway(err error) bool { return err == errCapturing || err == errStalled }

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
