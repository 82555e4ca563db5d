package replica

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/deadlines"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/slot"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// captures is the one owner of the states that a replica writes. Whoever needs one names a purpose. Then captures
// borrows a follower's state if that is allowed and worth it, takes the slot, asks the gate, lets the applier capture
// between two batches, and frees the slot when the state has been used. It is safe for concurrent use.
//
// Only one state is written at a time: each may be as large as the state machine's memory. The slot also keeps snapshots
// away while a state is replaced.
type captures struct {
	captureTimes
	replica  *shared
	slot     *slot.Slot
	borrower stateBorrower // set once, before the applier starts
}

// A stateBorrower gets states from other replicas. Any goroutine may call it.
type stateBorrower interface {
	// applies reports whether this replica leads followers, and clients could notice a capture.
	applies() bool
	// obtain returns a state that was checked, and that the caller must close. It returns errCaptureHere if the
	// replica must capture the state itself, also when the pass is no longer valid.
	obtain(ctx context.Context, p pass, q LoanRequest, t terms) (*borrowedState, error)
}

// alone is the stateBorrower of a Playback, which has no followers.
type alone struct{}

func (alone) applies() bool { return false }

func (alone) obtain(context.Context, pass, LoanRequest, terms) (*borrowedState, error) {
	return nil, errCaptureHere
}

// A purpose says why the slot is taken, and what kind of state will do.
type purpose struct {
	name      string // for service.CaptureStatus
	borrows   bool   // on a leader, the state may be a follower's. It includes all that this replica has applied
	handover  bool   // the state is for another version of the state machine, and must not become a snapshot
	replaces  bool   // the state becomes the replica's snapshot
	staysHere bool   // the state does not leave the replica, so the gate has no say
}

// request returns what the gate is asked.
func (p purpose) request() life.Request {
	if p.replaces {
		return life.Snapshot
	}
	return life.Capture
}

// All purposes.
var (
	forSnapshot     = purpose{name: "a snapshot", borrows: true, replaces: true}
	forOwnSnapshot  = purpose{name: "a snapshot", replaces: true}
	forFeed         = purpose{name: "a snapshot for the continuous backup", borrows: true, replaces: true}
	forBackup       = purpose{name: "a backup", borrows: true}
	forOwnBackup    = purpose{name: "a backup"}
	forOtherReplica = purpose{name: "another replica's rebuild", borrows: true}
	forRepair       = purpose{name: "another replica's rebuild"}
	forChecksum     = purpose{name: "a checksum"}
	forInspection   = purpose{name: "a look at the state", borrows: true}
	forTrial        = purpose{name: "the trial of an upgrade", borrows: true, handover: true}
	forUpgrade      = purpose{name: "an upgrade", handover: true, staysHere: true}
	forShrinking    = purpose{name: "shrinking its files", replaces: true}
	forLoan         = purpose{name: "its leader"}
	forTrialLoan    = purpose{name: "its leader's trial of an upgrade", handover: true}
	forMeasuring    = purpose{name: "measuring a snapshot"}
	forSwitchCheck  = purpose{name: "a check before a switch of engines", borrows: true}
	forPurgeTrial   = purpose{name: "a trial before a purge"}
	forAcceptCheck  = purpose{name: "a check before the state is accepted", staysHere: true}

	// These only reserve the slot.
	forKeptState  = purpose{name: "the backup from before an upgrade"}
	forRebuild    = purpose{name: "its own rebuild"}
	forHash       = purpose{name: "a check of the state"}
	forSuspension = purpose{name: "the trial of a restore"}
	forSkip       = purpose{name: "a skip"}
	forPurge      = purpose{name: "a purge"}
	forLimits     = purpose{name: "a change of the limits"}
)

// A captureFunc gets a captured state, and must release it.
type captureFunc func(context.Context, *statefile.PayloadWriter, engine.Position) error

// A stateSource passes a state to a function, and returns the function's error.
type stateSource func(context.Context, captureFunc) error

// withState calls a function with the present state. No other state is written until the function returns. The
// function's context ends when ctx ends or the replica is closed. The applier's goroutine must not call it.
func (c *captures) withState(ctx context.Context, p purpose, f captureFunc) error {
	if p.borrows {
		now := c.replica.progress.Position()
		q := LoanRequest{After: now, Now: now, Handover: p.handover}
		if err := c.borrow(ctx, p, q, terms{patience: deadlines.WithinHalf(ctx, lenderWaitForCaller), givesUp: true}, f); err != errCaptureHere {
			return err
		}
	}
	hold, err := c.reserve(ctx, p)
	if err != nil {
		return err
	}
	return c.captureIn(ctx, hold, p, f)
}

// borrow is withState with a follower's state, or else returns errCaptureHere. It takes the slot only once that state is here.
func (c *captures) borrow(ctx context.Context, p purpose, q LoanRequest, t terms, f captureFunc) error {
	ctx, cancel := c.replica.whileOpen(ctx)
	defer cancel()
	pass := c.replica.passFor(p.request())
	state, err := c.borrower.obtain(ctx, pass, q, t)
	if err != nil {
		return err
	}
	defer state.close()
	hold, err := c.reserve(ctx, p)
	if err != nil {
		return err
	}
	defer hold.Release()
	if err := pass.check(); err != nil {
		return err
	}
	return f(ctx, state.writer(ctx, c.replica.cfg), state.Position)
}

// withReplayed is withState with a state that a source makes from the log, without the replica's state machine.
func (c *captures) withReplayed(ctx context.Context, p purpose, replay stateSource, f captureFunc) error {
	if err := c.replica.checkGate(p.request()); err != nil {
		return err
	}
	hold, err := c.reserve(ctx, p)
	if err != nil {
		return err
	}
	defer hold.Release()
	ctx, cancel := c.replica.whileOpen(ctx)
	defer cancel()
	return replay(ctx, f)
}

// reserve waits for the slot. The caller must release it, or pass it to captureIn.
func (c *captures) reserve(ctx context.Context, p purpose) (*slot.Hold, error) {
	switch hold := c.slot.Take(p.name, ctx.Done(), c.replica.ctx.Done()); {
	case hold != nil:
		return hold, nil
	case c.replica.ctx.Err() != nil:
		return nil, engine.ErrStopped
	}
	return nil, engine.ErrDeadline.Because("another snapshot is being written: %v", ctx.Err())
}

// tryReserve returns nil if the slot is taken.
func (c *captures) tryReserve(p purpose) *slot.Hold { return c.slot.TryTake(p.name) }

// reserveBetweenJobs is reserve for the applier's goroutine. The holder may be waiting for one of the applier's jobs (see
// queue.Do), so it runs them meanwhile. One of them may close the state machine.
func (c *captures) reserveBetweenJobs(p purpose, runJobs func()) (*slot.Hold, error) {
	s := c.replica
	for {
		if hold := c.slot.Take(p.name, s.queue.Wake(), s.ctx.Done()); hold != nil {
			s.queue.Notify() // notify again: the loop may have consumed a wake-up that was meant for the method "run"
			return hold, nil
		}
		if err := s.ctx.Err(); err != nil {
			return nil, err
		}
		runJobs()
	}
}

// areBusy reports whether the slot is taken.
func (c *captures) areBusy() bool { return c.slot.IsTaken() }

// status says who holds the slot.
func (c *captures) status() service.CaptureStatus {
	if h := c.slot.Holder(); h != nil {
		return service.CaptureStatus{For: h.For, Lasted: time.Since(h.Since)}
	}
	return service.CaptureStatus{}
}

// close waits for the state that is being written. No other is written afterwards.
func (c *captures) close() { c.slot.Close() }

// captureIn is withState with the replica's own state, for a caller that has reserved the slot. It releases the slot.
func (c *captures) captureIn(ctx context.Context, hold *slot.Hold, p purpose, f captureFunc) error {
	ctx, cancel := c.replica.whileOpen(ctx)
	defer cancel()
	j := &captureJob{ctx: ctx, purpose: p, hold: hold, got: make(chan captured, 1)}
	c.replica.queue.Do(j.run)
	var got captured
	select {
	case got = <-j.got:
	case <-ctx.Done():
		if j.claimed.CompareAndSwap(false, true) {
			if c.replica.ctx.Err() != nil {
				return engine.ErrStopped
			}
			return engine.ErrDeadline.Because("the machine was busy: %v", context.Cause(ctx))
		}
		got = <-j.got // the applier has claimed the job, so the result follows at once
	}
	defer hold.Release()
	if got.err != nil {
		return got.err
	}
	return f(ctx, got.w, got.at)
}

// captureJob is a caller's request for a capture. Either the applier claims it and delivers the state, or the
// caller claims it and stops waiting. Then the job releases the slot, so a state machine that hangs has at most one job.
type captureJob struct {
	ctx     context.Context
	purpose purpose
	hold    *slot.Hold
	claimed atomic.Bool
	got     chan captured // capacity 1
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
		if !j.purpose.staysHere {
			c.err = a.checkGate(j.purpose.request())
		}
		if c.err == nil {
			c.w, c.at, c.err = a.snapshots.capture(j.ctx, j.purpose.handover)
		}
	}
	if j.claimed.CompareAndSwap(false, true) {
		j.got <- c
		return
	}
	if c.w != nil {
		c.w.Machine.Release()
	}
	j.hold.Release()
}
