package replica

import (
	"cmp"
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/turns"
)

var errViewVoid = engine.ErrMachineDown.Because("the state machine was replaced during the read")

// View calls a function with this replica's state machine, under the rules of fsm.Machine.Query. It first waits for the
// state in "after", which is zero or the answer to a read with PositionOnly. After an error, what the function has seen
// must not be used.
func (g *Group) View(ctx context.Context, after service.Answer, view func(fsm.Machine)) error {
	turns.NoteUse(g.cfg.Neighbours)
	if g.closing.Load() {
		return engine.ErrStopped
	}
	if after.Position != 0 {
		if err := g.barrier.awaitPosition(ctx, after.Position); err != nil {
			return err
		}
		if g.barrier.sameHistory(after.Token.History) != nil {
			return errViewVoid
		}
	} else if g.a.awaitsRestore() {
		return errNotLoaded
	} else if !g.freshness.servesStale() {
		return cmp.Or(g.a.checkGate(life.Query), error(errCatchingUp))
	}
	m, err := g.a.handle.Acquire()
	if err != nil {
		return err
	}
	func() {
		defer g.a.handle.Release(m) // the caller may recover from its own panic
		view(m.Machine)
	}()
	if g.a.skipsCrashes() { // see crash_skip_reads.go
		if ended := g.a.handle.EndOfCall(); ended != nil {
			select {
			case <-ended:
			case <-ctx.Done():
				return engine.ErrDeadline.Because("the state machine has not finished its commands in time: %v", ctx.Err())
			}
		}
	}
	if m.IsTainted() || m.IsSuperseded() {
		return errViewVoid
	}
	return nil
}
