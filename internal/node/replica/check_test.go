package replica

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/invariants"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// Every test of this package runs with the check after each batch.
func init() { invariants.EnableForTests() }

// onApplier runs a function on the applier's goroutine, and waits for it.
func (r *rig) onApplier(f func(*applier)) {
	done := make(chan struct{})
	r.g.a.queue.Do(func(a *applier) { defer close(done); f(a) })
	<-done
}

// swap sets a variable, and returns the function that puts its value back.
func swap[T any](p *T, v T) (undo func()) {
	was := *p
	*p = v
	return func() { *p = was }
}

// swapLife gives the applier a shared state of its own, so that other goroutines do not see the change.
func swapLife(a *applier, l *life.State) (undo func()) {
	return swap(&a.shared, &shared{
		retained: a.retained, cfg: a.cfg, ctx: a.ctx, queue: a.queue, pending: a.pending, progress: a.progress, handle: fsmhandle.New(l),
	})
}

func TestCheckFindsEachViolation(t *testing.T) {
	if !invariants.Enabled() {
		t.Skip("the check is off beside benchmarks")
	}
	synctest.Test(t, func(t *testing.T) {
		r := newLeader(t, nil, nil)
		r.mustAdd(1, service.Session{})
		synctest.Wait()
		for want, spoil := range map[string]func(*applier) (undo func()){
			"life: 1":    func(a *applier) func() { return swapLife(a, a.life().On(life.Lost, nil, time.Now())) },
			"applier: 1": func(a *applier) func() { return swap(&a.machine, nil) },
			"applier: 2": func(a *applier) func() { return swapLife(a, a.life().On(life.SkipBegan, errSkipBegins, time.Now())) },
			"applier: 3": func(a *applier) func() { return swapLife(a, a.life().On(life.ReachedHalt, errHalted, time.Now())) },
			"applier: 4": func(a *applier) func() { return swap(&a.at, a.at+1) },
			"applier: 5": func(a *applier) func() { return swap(&a.st.number, 7) },
			"applier: 6": func(a *applier) func() { return swap(&a.at, a.at-1) },
			"applier: 7": func(a *applier) func() { return swap(&a.divergence.audit.Found, &service.Replay{}) },
			"applier: 8": func(a *applier) func() { return swap(&a.early.count, 1) },
			"queue": func(a *applier) func() {
				a.queue.Announce([]engine.Entry{{Position: a.at + 1}}, a.at) // not committed
				return func() { a.queue.Take(nil) }
			},
		} {
			r.onApplier(func(a *applier) {
				defer spoil(a)()
				defer func() {
					if got := fmt.Sprint(recover()); !strings.Contains(got, "invariant of "+want) {
						t.Errorf("%s: %s", want, got)
					}
				}()
				a.check()
			})
			synctest.Wait()
		}
	})
}
