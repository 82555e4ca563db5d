package peer

import (
	"context"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/pipeline"
)

// staleAfter is how long an operation waits for a node before it checks whether another
// node leads.
const staleAfter = 500 * time.Millisecond

// isStale reports whether another node leads the group, as far as this node knows.
func (ps *Pool) isStale(group engine.UUID, node engine.NodeID) bool {
	leader := ps.Leads(group)
	return leader != "" && leader != node
}

// watch calls failStale after the given time, unless a call is due already.
func (l *lane) watch(after time.Duration) {
	if l.ps.Leads != nil && !l.watched.Swap(true) {
		time.AfterFunc(after, l.failStale)
	}
}

// failStale fails the operations that wait for a former leader. Such a leader may be cut
// off or paused, and would then answer too late. failStale runs on a timer, not in the goroutine
// that sends the lane's operations, because that goroutine may itself be waiting for the former
// leader.
func (l *lane) failStale() {
	gone := map[engine.UUID]bool{}
	l.mux.Fail(pipeline.Errors{
		Sent:   engine.ErrMaybe.Because("node %s does not lead any more and has not answered: the command may have happened", l.ps.name(l.node)),
		Unsent: engine.ErrNotLeader.Because("node %s does not lead any more", l.ps.name(l.node)),
	}, func(op *laneOp, _ bool) bool {
		if time.Since(op.since) < staleAfter {
			return false
		}
		elsewhere, known := gone[op.group]
		if !known {
			elsewhere = l.ps.isStale(op.group, l.node)
			gone[op.group] = elsewhere
		}
		return elsewhere
	})
	l.watched.Store(false)
	if open, _ := l.mux.Len(); open > 0 {
		l.watch(staleAfter / 2)
	}
}

var ErrStale = errors.New("the node does not lead any more")

// AskLeader calls a group's leader, and gives up when another node leads. It then
// returns ErrNotLeader, so that the caller asks the new leader. Exception: if the old
// leader may have executed the call and "twice" is false, AskLeader returns the error
// of the call itself, because a second call could execute it again.
func AskLeader[T any](ctx context.Context, ps *Pool, group engine.UUID, node engine.NodeID, twice bool, ask func(context.Context) (T, error)) (T, error) {
	waiting, end := ps.whileLeads(ctx, group, node)
	defer end()
	out, err := ask(waiting)
	if err != nil && errors.Is(context.Cause(waiting), ErrStale) && (twice || engine.HappenedOf(err) == engine.No) {
		err = engine.ErrNotLeader.Because("node %s does not lead any more", ps.name(node))
	}
	return out, err
}

// whileLeads returns a context for a call to a group's leader. When another node leads, the
// context ends with the cause ErrStale. The caller must call the returned function.
func (ps *Pool) whileLeads(ctx context.Context, group engine.UUID, node engine.NodeID) (waiting context.Context, end func()) {
	return WaitUnless(ctx, func() bool { return ps.isStale(group, node) })
}

// WaitUnless returns a context for a call to another node. The context ends with the
// cause ErrStale once the given function says that it is useless to wait longer. The
// caller must call the returned function.
func WaitUnless(ctx context.Context, vain func() bool) (waiting context.Context, end func()) {
	waiting, cancel := context.WithCancelCause(ctx)
	var look func()
	look = func() {
		switch {
		case waiting.Err() != nil:
		case vain():
			cancel(ErrStale)
		default:
			time.AfterFunc(staleAfter/2, look)
		}
	}
	first := time.AfterFunc(staleAfter, look)
	return waiting, func() {
		first.Stop()
		cancel(nil)
	}
}
