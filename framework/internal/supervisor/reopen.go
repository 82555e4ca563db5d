package supervisor

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/lineage"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/storage"
)

// A replica stops when its storage fails: the disk is full, a write is refused,
// or file descriptors run out. The node then closes the replica and opens it again, after
// a pause that doubles with each failure. So the replica comes back as soon as the cause
// is gone. Opening reads everything from disk again, because memory may hold data that a
// failed write or fsync did not store.
//
// Other failures are treated the same way, with two exceptions that stay closed until the
// node restarts: a replica that has lost votes or entries it had confirmed
// (engine.Status.Forgot), and a replica whose start panicked, because parts of it may
// still run. A contradicted replica stays closed even then, and so does one in a clone of the
// data directory: see contradiction.go and package lineage. One whose files are gone is not even closed: see files.go.
const (
	reopenMax        = 30 * time.Second // the longest pause
	reopenResetAfter = time.Minute      // if a replica has run this long before it fails, the pauses begin with the shortest again
)

// run keeps the replica open until BeginStop is called. It calls "tried" after each attempt
// to open the replica.
func (r *Replica) run(ctx context.Context, tried func()) {
	defer close(r.done)
	for {
		what := "replica cannot start"
		g, err := r.open(ctx)
		tried()
		if err == nil {
			what = "replica has stopped"
			r.cfg.Changed.Raise()
			opened := time.Now()
			if err = r.awaitFailure(g); err == nil || r.holdIfFilesGone(g) {
				r.close(g)
				r.storeContradiction(g.EngineStatus().Err) // the engine may have stopped in the last moment
				return
			}
			if time.Since(opened) >= reopenResetAfter {
				r.forgetFailures()
			}
			r.closeFailed(g, err)
			r.logGate.noteClosed()
		}
		if needsOperator(err) {
			r.stayClosed(err)
			return
		}
		if errors.Is(err, errRecovering) && !r.isStopping() {
			continue
		}
		if !r.awaitRetry(what, err) {
			return
		}
	}
}

// needsOperator reports whether a failure keeps a replica closed until it is replaced or recovered.
func needsOperator(failure error) bool {
	return engine.IsContradicted(failure) || errors.Is(failure, lineage.ErrReplicaClosed) || errors.Is(failure, storage.ErrGone)
}

// awaitFailure waits until the engine has failed and the replica can be opened again (CanReopen),
// or until its logGate asks for that, and returns the cause. It returns nil once the replica is stopping. Meanwhile the replica follows its
// group's switches.
func (r *Replica) awaitFailure(g *replica.Group) error {
	refused, err := r.cfg.Lineage.MayOpen(r.GroupID)
	if err != nil {
		return err
	}
	told := false
	ctx, cancel := context.WithCancel(r.cfg.Running)
	switching := r.switcher.Start(ctx, g)
	defer func() {
		if cancel(); switching != nil {
			<-switching
		}
	}()
	for {
		changed := g.EngineChanged()
		s := g.EngineStatus()
		var again <-chan time.Time
		if !r.storeContradiction(s.Err) {
			again = time.After(reopenMax)
		}
		switch {
		case r.CanReopen(&s):
			return s.Err
		case s.Err != nil && !told:
			told = true
			r.cfg.Log.Error("replica has stopped, and is not opened again", "group", r.Info().Name, "err", failureText(r.Info().Name, s.Err))
		}
		erasChanged, machineChanged := r.erasChanged, g.Changed()
		if switching != nil {
			erasChanged, machineChanged = nil, nil
		}
		select {
		case <-changed:
		case <-again:
		case <-refused:
			return lineage.ErrReplicaClosed
		case <-r.goneFound:
			return r.FilesGone()
		case <-r.logGate.restart:
			if r.logGate.afterRestart.Load() != 0 && g.EngineStatus().Err == nil {
				return errRestartForSnapshot
			}
		case <-r.stepDown:
			if Leads(g) && g.LacksState() && !r.cfg.Dir.Volatile {
				return errStepsDown
			}
		case <-r.recovery.signal:
			if r.dueRecovery() != nil {
				return errRecovering
			}
		case <-switching:
			switching = nil
		case <-erasChanged:
			switching = r.switcher.Start(ctx, g)
		case <-machineChanged: // also at each of its attempts to start
			if g.LacksState() { // the snapshots have turned out to be corrupt
				switching = r.switcher.Start(ctx, g)
			}
		case <-r.lifetime.Done():
			return nil
		}
	}
}

// StepDown implements engineswitch.Hosted.
func (r *Replica) StepDown() { notify.Poke(r.stepDown) }

var errStepsDown = errors.New("it leads before it has the group's state, and its engine gives up leadership only in a restart")

// CanReopen reports whether the engine has failed and the replica can be opened again. A
// replica without a disk cannot be reopened: it would have lost everything.
func (r *Replica) CanReopen(s *engine.Status) bool {
	return s.Role == engine.RoleStopped && s.Err != nil && !s.Forgot && !engine.IsContradicted(s.Err) && !r.cfg.Dir.Volatile
}

// closeFailed closes a group whose engine has failed, and keeps its last report for other
// nodes.
func (r *Replica) closeFailed(g *replica.Group, why error) {
	last := r.reportOf(g)
	r.mu.Lock()
	r.group, r.err, r.lastReport, r.nextTry = nil, why, last, time.Time{}
	if errors.Is(why, errRecovering) {
		r.err = nil // it counts as starting
	}
	r.live.Store(nil)
	r.mu.Unlock()
	r.cfg.Changed.Raise()
	r.closeFully(g)
	r.metrics.unregister()
}

// closeFully closes a group and waits until all its goroutines have ended. Only then may
// another group be opened on the directory. Once BeginStop has been called, it waits only as
// long as BeginStop's ctx allows.
func (r *Replica) closeFully(g *replica.Group) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		g.CloseWhole()
	}()
	select {
	case <-ended:
		return
	case <-r.lifetime.Done():
	}
	r.mu.Lock()
	ctx := r.closeCtx
	r.mu.Unlock()
	if !replica.AwaitEnd(ctx, ended) {
		r.cfg.Log.Warn("close replica: a call into its storage or machine has not returned", "group", r.Info().Name)
	}
}

// awaitRetry counts a failure and waits until it is time to open the replica again. It
// returns false once the replica is stopping.
func (r *Replica) awaitRetry(what string, why error) bool {
	r.mu.Lock()
	pause := min(r.cfg.Tick/2<<min(r.tries, 16), reopenMax)
	r.tries++
	r.nextTry = time.Now().Add(pause)
	final := r.noRetry
	r.mu.Unlock()
	if final {
		r.cfg.Log.Error(what+"; it is not opened again before the node is restarted", "group", r.Info().Name, "err", why)
		<-r.lifetime.Done()
		return false
	}
	r.cfg.Log.Error(what+"; it will be tried again", "group", r.Info().Name, "err", why, "pause", pause)
	return notify.Sleep(r.lifetime, pause)
}

// stayClosed waits until a replica that needs an operator is stopping.
func (r *Replica) stayClosed(why error) {
	name := r.Info().Name
	r.cfg.Log.Error("replica is not opened", "group", name, "err", failureText(name, why))
	for !r.storeContradiction(why) {
		if !notify.Sleep(r.lifetime, reopenMax) {
			return
		}
	}
	<-r.lifetime.Done()
}

func (r *Replica) forgetFailures() {
	r.mu.Lock()
	r.tries = 0
	r.mu.Unlock()
}

// openSafely turns a panic into an error of this replica, so that the node and its other
// groups continue.
func (r *Replica) openSafely(ctx context.Context) (g *replica.Group, err error) {
	defer func() {
		p := recover()
		if p == nil {
			return
		}
		r.cfg.Log.Error("a replica's start panicked", "group", r.Info().Name, "panic", p, "stack", string(debug.Stack()))
		r.mu.Lock()
		r.noRetry = true
		r.mu.Unlock()
		g, err = nil, fmt.Errorf("its start panicked, which can be a damaged file or a defect: %v", p)
	}()
	return r.tryOpen(ctx)
}
