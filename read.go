package diarchy

import (
	"cmp"
	"context"
	"reflect"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// A Viewer is a state machine that shows [Read] its state in place of itself. Package fsm/typed shows a pointer to the state
// struct, under its lock. Package raftfsm shows the raft.FSM.
type Viewer interface {
	// ViewState calls view once before it returns. It runs concurrently with whatever fsm.Machine.Query does.
	ViewState(view func(state any))
}

// Read calls a function with the state on this node, and returns its result. Nothing is encoded. The state has every command
// that any node had answered before the call. S is the type of the state machine, or of what a [Viewer] shows.
//
// The function must not change the state or call the group, and its result must not point into the state. Except with package
// fsm/typed, commands run meanwhile, so it must take the state's own lock. It may be called more than once.
//
// Read retries until ctx ends while the replica may not answer, as when it replays its log or is quarantined. It returns
// engine.ErrUnsupported if the node has no replica of the group.
func Read[S, T, C, R any](ctx context.Context, g *Group[C, R], read func(S) T) (T, error) {
	return readState(ctx, g.g, service.Linearizable, read)
}

// ReadStale is like [Read], but asks no other node. So it works without a quorum, and the state may be arbitrarily old.
// After the replica has started, ReadStale waits until it has caught up with a leader once.
func ReadStale[S, T, C, R any](ctx context.Context, g *Group[C, R], read func(S) T) (T, error) {
	return readState(ctx, g.g, service.Stale, read)
}

func readState[S, T any](ctx context.Context, g *group, c service.Consistency, read func(S) T) (none T, _ error) {
	if err := g.n.enter(); err != nil {
		return none, err
	}
	defer g.n.calls.Done()
	var result T
	var mismatch error
	view := func(state any) {
		if s, ok := state.(S); ok {
			result, mismatch = read(s), nil
		} else {
			mismatch = engine.ErrInvalid.Because("group %q: its state is a %T, and the function takes a %v", g.name, state, reflect.TypeFor[S]())
		}
	}
	_, err := g.n.persist(ctx, false, func() error {
		return g.n.Framework().View(ctx, g.name, c, func(m fsm.Machine) {
			if v, ok := m.(Viewer); ok {
				v.ViewState(view)
			} else {
				view(m)
			}
		})
	})
	if err = cmp.Or(err, mismatch); err != nil {
		return none, err
	}
	return result, nil
}
