package framework

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/internal/lineage"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// A replica stops by itself when its storage fails: the disk is full, a write is refused,
// or file descriptors run out. The node then closes the replica and opens it again, after
// a pause that doubles with each failure. So the replica comes back as soon as the cause
// is gone. Opening reads everything from disk again, because memory may hold data that a
// failed write or fsync did not store.
//
// Other failures are treated the same way, with two exceptions that stay closed until the
// node restarts: a replica that has lost votes or entries it had confirmed
// (engine.Status.Forgot), and a replica whose start panicked, because parts of it may
// still run. A contradicted replica stays closed even then, and so does one of an old copy of the
// data directory: see node_contradicted.go and node_copy.go.
const (
	reopenMax        = 30 * time.Second // the longest pause
	reopenResetAfter = time.Minute      // if a replica has run this long before it fails, the pauses begin with the shortest again
)

// run keeps the replica open until the method "halt" is called. It calls "tried" after each attempt
// to open the replica.
func (r *hosted) run(ctx context.Context, tried func()) {
	defer close(r.done)
	for {
		what := "replica cannot start"
		g, err := r.open(ctx)
		tried()
		if err == nil {
			what = "replica has stopped"
			r.changed.Raise()
			opened := time.Now()
			if err = r.awaitFailure(g); err == nil {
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
		if errors.Is(err, errRecovering) && !r.halted() {
			continue
		}
		if !r.awaitRetry(what, err) {
			return
		}
	}
}

// needsOperator reports whether a failure keeps a replica closed until it is replaced or recovered.
func needsOperator(failure error) bool {
	return engine.IsContradicted(failure) || errors.Is(failure, lineage.ErrReplicaClosed)
}

// awaitFailure waits until the engine has failed and the replica can be opened again (CanReopen),
// or until its logGate asks for that, and returns the cause. It returns nil once the replica is halted. Meanwhile the replica follows its
// group's switches.
func (r *hosted) awaitFailure(g *replica.Group) error {
	refused, err := r.lineage.MayOpen(r.id)
	if err != nil {
		return err
	}
	told := false
	ctx, cancel := context.WithCancel(r.ctx)
	steering := r.helm.Steer(ctx, g)
	defer func() {
		if cancel(); steering != nil {
			<-steering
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
			r.log.Error("replica has stopped, and is not opened again", "group", r.info().Name, "err", failureText(r.info().Name, s.Err))
		}
		erasChanged, machineChanged := r.erasChanged, g.Changed()
		if steering != nil {
			erasChanged, machineChanged = nil, nil
		}
		select {
		case <-changed:
		case <-again:
		case <-refused:
			return lineage.ErrReplicaClosed
		case <-r.logGate.restart:
			if r.logGate.afterRestart.Load() != 0 && g.EngineStatus().Err == nil {
				return errWayBack
			}
		case <-r.recovery.given:
			if r.dueRecovery() != nil {
				return errRecovering
			}
		case <-steering:
			steering = nil
		case <-erasChanged:
			steering = r.helm.Steer(ctx, g)
		case <-machineChanged: // also at each of its attempts to start
			if g.LacksState() { // the snapshots have turned out to be damaged
				steering = r.helm.Steer(ctx, g)
			}
		case <-r.life.Done():
			return nil
		}
	}
}

// CanReopen reports whether the engine has failed and the replica can be opened again. A
// replica without a disk cannot be reopened: it would have lost everything.
func (r *hosted) CanReopen(s *engine.Status) bool {
	return s.Role == engine.RoleStopped && s.Err != nil && !s.Forgot && !engine.IsContradicted(s.Err) && !r.dir.Volatile
}

// closeFailed closes a group whose engine has failed, and keeps its last report for other
// nodes.
func (r *hosted) closeFailed(g *replica.Group, why error) {
	last := r.reportOf(g)
	r.mu.Lock()
	r.group, r.err, r.lastReport, r.nextTry = nil, why, last, time.Time{}
	if errors.Is(why, errRecovering) {
		r.err = nil // it counts as starting
	}
	r.live.Store(nil)
	r.mu.Unlock()
	r.changed.Raise()
	r.closeFully(g)
	r.metrics.unregister()
}

// closeFully closes a group and waits until all its goroutines have ended. Only then may
// another group be opened on the directory. Once halt has been called, it waits only as
// long as halt's ctx allows.
func (r *hosted) closeFully(g *replica.Group) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		g.CloseWhole()
	}()
	select {
	case <-ended:
		return
	case <-r.life.Done():
	}
	r.mu.Lock()
	ctx := r.closeCtx
	r.mu.Unlock()
	if !replica.AwaitEnd(ctx, ended) {
		r.log.Warn("close replica: a call into its storage or machine has not returned", "group", r.info().Name)
	}
}

// awaitRetry counts a failure and waits until it is time to open the replica again. It
// returns false once the replica is halted.
func (r *hosted) awaitRetry(what string, why error) bool {
	r.mu.Lock()
	pause := min(r.cfg.Tick/2<<min(r.tries, 16), reopenMax)
	r.tries++
	r.nextTry = time.Now().Add(pause)
	final := r.noRetry
	r.mu.Unlock()
	if final {
		r.log.Error(what+"; it is not opened again before the node is restarted", "group", r.info().Name, "err", why)
		<-r.life.Done()
		return false
	}
	r.log.Error(what+"; it will be tried again", "group", r.info().Name, "err", why, "pause", pause)
	return notify.Sleep(r.life, pause)
}

// stayClosed waits until a replica that needs an operator is halted.
func (r *hosted) stayClosed(why error) {
	name := r.info().Name
	r.log.Error("replica is not opened", "group", name, "err", failureText(name, why))
	for !r.storeContradiction(why) {
		if !notify.Sleep(r.life, reopenMax) {
			return
		}
	}
	<-r.life.Done()
}

func (r *hosted) forgetFailures() {
	r.mu.Lock()
	r.tries = 0
	r.mu.Unlock()
}

// openSafely turns a panic into an error of this replica, so that the node and its other
// groups continue.
func (r *hosted) openSafely(ctx context.Context) (g *replica.Group, err error) {
	defer func() {
		p := recover()
		if p == nil {
			return
		}
		r.log.Error("a replica's start panicked", "group", r.info().Name, "panic", p, "stack", string(debug.Stack()))
		r.mu.Lock()
		r.noRetry = true
		r.mu.Unlock()
		g, err = nil, fmt.Errorf("its start panicked, which can be a damaged file or a defect: %v", p)
	}()
	return r.tryOpen(ctx)
}

// failure returns why the replica does not run; nil while it runs or has not been started
// yet.
func (r *hosted) failure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.group != nil {
		return r.group.EngineStatus().Err
	}
	return r.err
}

// Report never blocks.
func (r *hosted) Report() (rep health.Report) {
	r.mu.Lock()
	g := r.group
	r.mu.Unlock()
	if g != nil {
		rep = r.reportOf(g)
		rep.NoReload = g.WhyNoReload(&rep.Status, r.room.Disk())
	} else {
		rep = r.reportDown()
	}
	rep.New = time.Now().Before(r.newUntil)
	if rep.Leads() && !rep.Status.Usage.Counted && !r.info().System {
		rep.FileBytes = r.room.FileBytes(r.id)
	}
	return rep
}

func (r *hosted) reportOf(g *replica.Group) health.Report {
	r.mu.Lock()
	tries, group, halted := r.tries, r.record.Group.Name, r.halted()
	r.mu.Unlock()
	rep, es := g.Report(), g.EngineStatus()
	if r.logGate.closed.Load() && health.IsFull(&rep.Status) || rep.Status.Warning == engine.WarningNoRoomForSnapshot {
		rep.Status.Warning = health.WarningLogAside
	}
	if node := r.leftBehindBy(); node != "" {
		rep.Status.Impaired, rep.Status.Warning = true, leftBehindText(r.views.Get().NodeName(node))
	}
	if halted && es.Err == nil {
		rep.Status.Impaired, rep.Status.Warning = true, "it is being stopped"
	}
	rep.Status.Latency, rep.Stuck = g.Latency(), r.stuckFollowers()
	rep.Status.Name, rep.Status.Era, rep.SwitchFor = r.cfg.Name, r.helm.Status(g), r.helm.SwitchFor()
	if es.Err != nil {
		rep.Status.Err = failureText(group, es.Err)
	}
	if r.CanReopen(&es) {
		rep.Status.Retry = &service.Retry{Tries: tries}
	}
	return rep
}

// reportDown is the report while no group is open. It repeats parts of the group's last
// status, which still describe the data on disk.
func (r *hosted) reportDown() health.Report {
	r.mu.Lock()
	defer r.mu.Unlock()
	rep := health.Report{Incarnation: r.record.Group.Incarnation, Membership: r.lastReport.Membership}
	s := &rep.Status
	*s = r.lastReport.Status
	s.Node, s.Name, s.Reachable, s.Role, s.Leader = r.cfg.ID, r.cfg.Name, true, engine.RoleStopped.String(), ""
	s.Lag, s.LagAge, s.SnapshotProgress, s.Warning, s.Clock = -1, 0, -1, "", time.Time{}
	if s.Suffrage == "" {
		s.Suffrage = "none"
	}
	s.Impaired, s.Disk, s.Capture = false, service.DiskStatus{}, service.CaptureStatus{}
	s.Err, s.Retry, s.Machine = "", nil, service.MachineStatus{State: "starting"}
	if r.err == nil {
		return rep
	}
	s.Machine.State, s.Err = "stopped", failureText(r.record.Group.Name, r.err)
	if !r.noRetry && !needsOperator(r.err) {
		s.Retry = &service.Retry{Tries: r.tries, In: max(0, time.Until(r.nextTry)), InVain: engine.IsBeyondRepair(r.err)}
	}
	return rep
}

// knownReports returns this replica's report, and the latest that the node has polled of the other members.
func (r *hosted) knownReports() health.Reports {
	own := r.Report()
	reports := health.Reports{r.cfg.ID: own}
	for _, m := range own.Membership.Members {
		if s, ok := r.others.Heard.Replica(r.id, m.ID); ok {
			reports[m.ID] = health.Report{Status: s}
		}
	}
	return reports
}

// leftBehindBy returns a node that knows of a recovery without this replica, or "".
func (r *hosted) leftBehindBy() engine.NodeID {
	return r.rollCall.Witness(r.id, r.info().Incarnation)
}

func leftBehindText(witness string) string {
	return fmt.Sprintf("it acknowledges nothing, because node %s says that the group was recovered without it (see \"Former members return\" in docs/internals/recovery.md)", witness)
}
