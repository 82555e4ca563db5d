package diarchy

import (
	"context"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
)

// WhileLeader calls run once for each term in which this node leads a group, and ends run's context when
// the node learns that the term is over. It waits for run to return before it calls it again. Open the
// group on this node first. WhileLeader returns an error when ctx ends or the node is closed, after run
// has returned.
//
// It is no [Lock]. A leader that is cut off or paused learns late that it was replaced, so two nodes may
// be in run at once, with different terms. Terms rise, so a resource that refuses a lower term than the
// highest it has seen is safe. They begin anew if the group is destroyed and created again.
// Work that must not be lost belongs into the machine's state, as in examples/queue.
func (n *Node) WhileLeader(ctx context.Context, group string, run func(ctx context.Context, term uint64)) error {
	n.mu.Lock()
	opened := n.groups[group] != nil
	n.mu.Unlock()
	if !opened {
		return engine.ErrNoSuchGroup.Because("node %s has not opened group %q: call OpenGroup first", n.cfg.Name, group)
	}
	ctx, release := n.untilClosing(ctx)
	defer release()
	for term := engine.Term(0); ; {
		term = n.Framework().AwaitLeading(ctx, group, term)
		switch {
		case n.closing.Err() != nil:
			return n.closed()
		case ctx.Err() != nil:
			return ctx.Err()
		case term != 0:
			n.lead(ctx, group, term, run)
		}
	}
}

var errLeadsNoMore = errors.New("this node no longer leads the group")

// lead calls run for one term.
func (n *Node) lead(ctx context.Context, group string, term engine.Term, run func(context.Context, uint64)) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		n.Framework().AwaitLeading(ctx, group, term)
		cancel(errLeadsNoMore)
	}()
	run(ctx, uint64(term))
}
