package verify

import (
	"context"
	"fmt"
	"sync"

	"golang.org/x/sync/semaphore"
)

// parallelChecksMax bounds the memory. A check has up to five processes at a time.
const parallelChecksMax = 4

// A schedule runs checks side by side, and gives the outcomes that they would have one after another.
type schedule struct {
	v     *verifier
	tasks []*task // in the order of the report

	// A check takes one of the slots. One that runs alone takes all, as does the search for a fault's cause,
	// which changes the surroundings of new processes.
	slots *semaphore.Weighted
	width int64

	running sync.WaitGroup
	cancel  context.CancelFunc
}

// A task is one check in a schedule. The fields after "done" are set when that is closed.
type task struct {
	check
	needed *task // nil if check.needs is empty, or is not in the schedule
	done   chan struct{}

	outcome Outcome
	cause   string // this check if it has failed, or the failed check that blocks it
	err     error  // there is no outcome
}

// startChecks begins with the check of memory, which is long and needs no more than the commands. The others wait for "measured".
// The caller must call stop.
func (v *verifier) startChecks(ctx context.Context, checks []check, processors int, measured <-chan struct{}) *schedule {
	s := &schedule{v: v, width: int64(min(processors, parallelChecksMax))}
	s.slots = semaphore.NewWeighted(s.width)
	ctx, s.cancel = context.WithCancel(ctx)
	byName := map[string]*task{}
	for _, c := range checks {
		byName[c.name] = &task{check: c, needed: byName[c.needs], done: make(chan struct{})}
		s.tasks = append(s.tasks, byName[c.name])
	}
	early := byName[memory]
	s.running.Go(func() {
		if early != nil {
			s.start(ctx, early)
		}
		select {
		case <-measured:
		case <-ctx.Done():
		}
		for _, t := range s.tasks {
			if t != early {
				s.start(ctx, t)
			}
		}
	})
	return s
}

// stop ends the checks that still run, and waits for their processes.
func (s *schedule) stop() {
	s.cancel()
	s.running.Wait()
}

// start returns when the task has begun.
func (s *schedule) start(ctx context.Context, t *task) {
	weight := int64(1)
	if t.alone {
		weight = s.width
		t.awaitNeeded()
	}
	if t.err = s.slots.Acquire(ctx, weight); t.err != nil {
		close(t.done)
		return
	}
	s.running.Go(func() {
		// A check that shares the slots does not wait for the one that it needs. If that fails, this work was in vain.
		var f *fault
		if !t.isKnownBlocked() {
			t.outcome, f, t.err = s.v.try(ctx, t.check)
		}
		s.slots.Release(weight)
		s.conclude(ctx, t, f)
	})
}

// conclude explains the fault, if there is one and the check is not blocked.
func (s *schedule) conclude(ctx context.Context, t *task, f *fault) {
	t.awaitNeeded()
	switch {
	case t.isKnownBlocked():
		t.cause, t.err = t.needed.cause, nil
		t.outcome = Outcome{Name: t.name, Promise: t.promise, Result: Blocked, Detail: "cannot show anything because check " + t.cause + " failed"}
	case f != nil:
		t.cause = t.name
		if t.err = s.slots.Acquire(ctx, s.width); t.err == nil {
			defer s.slots.Release(s.width)
			s.v.explain(ctx, t.check, f.list, f.err, &t.outcome)
		}
	}
	close(t.done) // before the slots are free, so that no check begins that this one blocks
}

func (t *task) awaitNeeded() {
	if t.needed != nil {
		<-t.needed.done
	}
}

func (t *task) isKnownBlocked() bool {
	if t.needed == nil {
		return false
	}
	select {
	case <-t.needed.done:
		return t.needed.cause != ""
	default:
		return false
	}
}

// report adds the outcomes to the report, each as soon as it and all earlier ones are known.
func (s *schedule) report(ctx context.Context) error {
	for _, t := range s.tasks {
		s.v.progress(t.name)
		<-t.done
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if t.err != nil {
			return fmt.Errorf("check %s: %w", t.name, t.err)
		}
		s.v.report.Checks = append(s.v.report.Checks, t.outcome)
	}
	return nil
}
