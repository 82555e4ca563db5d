package eras

import (
	"context"
	"errors"
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// State is how far a replica has come.
type State struct {
	// Now is the era that takes proposals, with its base.
	Now service.Era
	// Anchored: the replica has a snapshot in that era. HasBefore: it still has the era before.
	Anchored, HasBefore bool
	// Outside and NextOutside: the replica has no part in that era, or in the next.
	Outside, NextOutside bool
	// Next is the ID of the prepared era, or 0. NextStatus is the status of its engine.
	Next       uint64
	NextStatus engine.Status
}

// State is cheap and never blocks.
func (l *Log) State() State {
	r := l.row.Load()
	s := State{Now: r.now.Era.Era, Anchored: r.now.Number > 0 && r.now.engine.Status().Snapshot != 0, HasBefore: r.before != nil}
	s.Now.Base, s.Outside = r.now.global(0), r.now.Outside
	if r.next != nil {
		s.Next, s.NextStatus, s.NextOutside = r.next.ID, r.next.engine.Status(), r.next.Outside
	}
	return s
}

// IsSealed reports whether the era of a term is known to have ended. That is known before the host hears of the seal's position.
// It is true of every term while the present era has ended, and the next is not prepared.
func (l *Log) IsSealed(t engine.Term) bool {
	e := l.row.Load().now
	return t < e.TermBase() || e.sealed() != 0
}

// Prepare starts the engine of the next era. The replica must have only one era.
func (l *Log) Prepare(ctx context.Context, next Era) error {
	return l.takeStep(ctx, func(ctx context.Context) error {
		r := l.row.Load()
		if r.before != nil || r.next != nil || len(l.running) > 1 {
			return engine.ErrConflict.Because("an earlier switch is not over on this replica")
		}
		r.now.mayEnd.Store(true)
		e := l.newEra(next)
		if err := l.start(ctx, e); err != nil {
			return err
		}
		e.commitBefore = r.now.engine.Status().Commit
		l.mu.Lock()
		defer l.mu.Unlock()
		l.row.Store(&row{now: r.now, next: e})
		l.enterIfSealed()
		return nil
	})
}

// Cancel closes the engine of the next era, if there is one. After an error it must be called again.
func (l *Log) Cancel(ctx context.Context) error {
	return l.takeStep(ctx, func(ctx context.Context) error {
		l.mu.Lock()
		r := l.row.Load()
		l.row.Store(&row{before: r.before, now: r.now})
		l.mu.Unlock()
		return l.closeOthers(ctx)
	})
}

// Warm brings the next era nearer to the state in which a switch is quickest: its first entry is
// committed, and the present leader leads it too. Every member calls it again and again. It reports
// whether the next era works: it has committed something, and has a leader.
func (l *Log) Warm(ctx context.Context) (begun bool) {
	r := l.row.Load()
	if r.next == nil {
		return false
	}
	next, leader := r.next.engine.Status(), r.now.engine.Status().Leader
	switch _, leaderStays := next.Membership.Find(leader); {
	case next.Role != engine.RoleLeader:
	case !r.next.hasBegun():
		r.next.proposeOwn([]byte(beginData))
	case leaderStays && leader != next.Leader && !r.next.features().NoTransfer:
		_ = r.next.engine.Transfer(ctx, leader) // the next call tries again
	}
	return next.Leader != "" && r.next.hasBegun()
}

// Yield hands over the leadership of the next era. A replica that cannot learn of the seal must not keep it.
// An engine without transfer is closed instead, unless that would lose its log, and must then be prepared again.
func (l *Log) Yield(ctx context.Context) {
	switch e := l.row.Load().next; {
	case e == nil || e.engine.Status().Role != engine.RoleLeader:
	case !e.features().NoTransfer:
		_ = e.engine.Transfer(ctx, "") // the caller tries again
	case !e.InMemory:
		_ = l.Cancel(ctx) // likewise
	}
}

func (e *era) hasBegun() bool {
	e.log.mu.Lock()
	defer e.log.mu.Unlock()
	return e.through > 0
}

func (e *era) proposeOwn(data []byte) {
	select {
	case <-e.failed:
	default:
	}
	e.engine.Propose([]engine.Proposal{{Kind: engine.KindControl, Data: data, Ref: ownRef}})
}

// Seal, called on the leader, ends the present era. Proposals wait meanwhile, and then go to the next one.
// After an error the seal may still be committed, and Seal may be called again on any replica.
func (l *Log) Seal(ctx context.Context) error {
	return l.takeStep(ctx, func(ctx context.Context) error {
		r := l.row.Load()
		if r.next == nil {
			return engine.ErrConflict.Because("no era is prepared")
		}
		l.gate.close()
		defer l.gate.open(func(batch []engine.Proposal) { l.row.Load().now.engine.Propose(batch) })
		r.now.proposeOwn(sealData(r.next.ID))
		for {
			changed := l.changed.Wait()
			if l.row.Load().now != r.now {
				return nil
			}
			select {
			case <-changed:
			case err := <-r.now.failed:
				return err
			case <-ctx.Done():
				return engine.ErrMaybe.Because("the seal was not committed in time: %v", ctx.Err())
			}
		}
	})
}

// Finish leaves the replica with only the given era, which must be its present or its next one. After an
// error it must be called again. A replica that is outside its present era may call it as soon as it knows the next one's base.
func (l *Log) Finish(ctx context.Context, in service.Era) error {
	return l.takeStep(ctx, func(ctx context.Context) error {
		l.mu.Lock()
		r := l.row.Load()
		if r.next != nil && r.next.ID == in.ID { // this replica has missed the seal, and perhaps more
			l.host.Install(in.Base)
			r.now.sealedFor, r.now.live, r.now.passed = in.ID, true, in.Base-r.now.global(0)
			r.now.end.Store(uint64(r.now.passed))
			l.enterIfSealed()
		}
		now := l.row.Load().now
		if now.ID == in.ID {
			l.row.Store(&row{now: now})
		}
		if r.now.unlockAndSettle(); now.ID != in.ID || now.global(0) != in.Base {
			return engine.ErrConflict.Because("this replica is in era %d from position %d, and the group in era %d from position %d", now.Number, now.global(0), in.Number, in.Base)
		}
		return l.closeOthers(ctx)
	})
}

// Close implements engine.Engine.
func (l *Log) Close(ctx context.Context) error {
	l.cancel()
	if !l.awaitStep(ctx) {
		return fmt.Errorf("an engine is being started or closed: %w", ctx.Err())
	}
	defer func() { <-l.step }()
	failures := make(chan error)
	for e := range l.running {
		go func() { failures <- e.engine.Close(ctx) }()
	}
	var err error
	for range l.running {
		err = errors.Join(err, <-failures)
	}
	if err == nil {
		l.workers.Wait()
	}
	for e := range l.running {
		l.mu.Lock()
		e.unlockAndSettle()
	}
	l.changed.Raise()
	return err
}

// awaitStep takes the turn for a step. It gets a free turn even if ctx has ended.
func (l *Log) awaitStep(ctx context.Context) bool {
	select {
	case l.step <- struct{}{}:
		return true
	default:
	}
	select {
	case l.step <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// takeStep runs one step at a time, with a context that Close ends too.
func (l *Log) takeStep(ctx context.Context, step func(context.Context) error) error {
	if !l.awaitStep(ctx) {
		return engine.ErrDeadline.Because("another step of a switch is under way")
	}
	defer func() { <-l.step }()
	if l.ctx.Err() != nil {
		return engine.ErrStopped
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	return step(ctx)
}

// start starts an era's engine, and passes its changes on until it is closed.
func (l *Log) start(ctx context.Context, e *era) (err error) {
	if e.engine, err = e.Start(ctx, e, e.metrics.registerer()); err != nil {
		e.metrics.hide()
		return err
	}
	l.running[e] = true
	relaying, stop := context.WithCancel(l.ctx)
	e.stopRelay = stop
	changed := e.engine.Changed()
	l.workers.Go(func() {
		for {
			select {
			case <-changed:
			case <-relaying.Done():
				return
			}
			if changed = e.engine.Changed(); l.row.Load().now == e {
				l.changed.Raise()
			}
		}
	})
	return nil
}

// closeOthers closes the engines that are no longer in the row.
func (l *Log) closeOthers(ctx context.Context) error {
	r := l.row.Load()
	for e := range l.running {
		if e == r.before || e == r.now || e == r.next {
			continue
		}
		// An engine that reports another error has ended too.
		if err := e.engine.Close(ctx); err != nil && ctx.Err() != nil {
			return err
		}
		e.stopRelay()
		delete(l.running, e)
	}
	return nil
}
