package enginekit

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Lifecycle manages a replica from its start to the end of Close. It knows whether the
// replica runs and why it stopped, notifies callers of status changes, and allows one
// membership change at a time. An engine that embeds Lifecycle has the methods Close and
// Changed.
//
// Invariant, under mu: the field "cause" is set before the function "end" is called, and
// does not change afterwards.
type Lifecycle struct {
	name     string
	log      *slog.Logger
	end      func() error
	changing chan struct{} // a token for the membership change or transfer in progress
	running  context.Context
	cancel   context.CancelFunc
	done     chan struct{} // closed when all goroutines have ended
	once     sync.Once

	changed *notify.Signal

	mu       sync.Mutex
	shown    shown
	cause    error // nil if Close stopped the replica
	endErr   error
	isClosed bool
}

// NewLifecycle returns the Lifecycle of a running replica. The given name is the engine's
// name, for errors. The function "end" must stop all parts of the replica and wait for
// them. It is called once, in its own goroutine, and Close returns its error.
func NewLifecycle(name string, log *slog.Logger, end func() error) *Lifecycle {
	l := &Lifecycle{name: name, log: log, end: end, changing: make(chan struct{}, 1), done: make(chan struct{}), changed: notify.New()}
	l.running, l.cancel = context.WithCancel(context.Background())
	return l
}

// Context returns a context that ends when the replica begins to stop.
func (l *Lifecycle) Context() context.Context { return l.running }

// Stopping returns a channel that is closed when the replica begins to stop.
func (l *Lifecycle) Stopping() <-chan struct{} { return l.running.Done() }

// Done returns a channel that is closed when the replica has stopped and all its goroutines have
// ended.
func (l *Lifecycle) Done() <-chan struct{} { return l.done }

// HasStopped reports whether the replica has begun to stop.
func (l *Lifecycle) HasStopped() bool { return l.running.Err() != nil }

// CheckRunning returns ErrStopped once the replica has begun to stop.
func (l *Lifecycle) CheckRunning() error {
	if l.HasStopped() {
		return l.WhyStopped()
	}
	return nil
}

// WhyStopped returns ErrStopped, with the cause if the replica stopped by itself.
func (l *Lifecycle) WhyStopped() *engine.Error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cause != nil && !l.isClosed {
		return engine.ErrStopped.Because("this replica has stopped: %v", l.cause)
	}
	return engine.ErrStopped
}

// Cause returns the argument of the first call to Stop. It is nil while the replica runs.
// It stays nil if Close stopped the replica.
func (l *Lifecycle) Cause() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.cause
}

// Failure returns the value for engine.Status.Err: nil if Cause is nil, and otherwise ErrStopped with
// the cause's text. It keeps the mark of engine.Contradicted.
func (l *Lifecycle) Failure() error {
	cause := l.Cause()
	if cause == nil {
		return nil
	}
	err := engine.ErrStopped.Because("%v", cause)
	if engine.IsContradicted(cause) {
		return engine.Contradicted(err)
	}
	return err
}

// Stop begins to stop the replica, and returns at once. cause is the failure that makes the stop
// necessary, or nil if nothing failed. Only the first call has an effect.
func (l *Lifecycle) Stop(cause error) {
	l.once.Do(func() {
		if cause != nil {
			l.log.Error("this replica stops", "err", cause)
		}
		l.mu.Lock()
		l.cause = cause
		l.mu.Unlock()
		l.cancel()
		go func() {
			defer close(l.done)
			l.endErr = l.end()
		}()
	})
}

// closeGrace is how long Close still waits after its context has ended. That is enough
// for everything except a storage call that hangs.
const closeGrace = 5 * time.Second

// Close implements engine.Engine. If a storage call still hangs closeGrace after ctx
// has ended, Close returns an error. In that case the replica stops completely when the
// storage call returns.
func (l *Lifecycle) Close(ctx context.Context) error {
	l.mu.Lock()
	l.isClosed = true
	l.mu.Unlock()
	l.Stop(nil)
	select {
	case <-l.done:
		return l.closeError()
	case <-ctx.Done():
	}
	grace := time.NewTimer(closeGrace)
	defer grace.Stop()
	select {
	case <-l.done:
		return l.closeError()
	case <-grace.C:
		return fmt.Errorf("engine %s: not closed in time: a storage call has not returned: %w", l.name, ctx.Err())
	}
}

// closeError is nil for a replica that had failed before Close: its status already has
// the cause.
func (l *Lifecycle) closeError() error {
	if l.endErr == nil || l.Cause() != nil {
		return nil
	}
	return fmt.Errorf("engine %s: close: %w", l.name, l.endErr)
}

// BeginChange allows one membership change or leadership transfer at a time. The caller
// must call the returned function at the end of the change. Errors: ErrStopped,
// ErrChangeInProgress.
func (l *Lifecycle) BeginChange() (release func(), err error) {
	if err := l.CheckRunning(); err != nil {
		return nil, err
	}
	select {
	case l.changing <- struct{}{}:
		return func() { <-l.changing }, nil
	default:
		return nil, engine.ErrChangeInProgress
	}
}
