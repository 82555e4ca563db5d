package framework

import (
	"context"
	"errors"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// Query implements Service.
func (n *Node) Query(ctx context.Context, group string, q service.ReadQuery) (a service.Answer, err error) {
	ctx, watch := n.reporter.begin(ctx, group)
	ended := watch.add(observedRead(&q))
	t, err := n.catalogue.Resolve(ctx, group)
	if err == nil {
		a, err = n.router.Query(ctx, t, q)
		err = n.catalogue.ConfirmEnded(ctx, t, q.After.History, err)
	}
	if ended != nil {
		ended(a.Token, service.Stages{}, err)
	}
	return a, err
}

// QueryAsync implements Service.
func (n *Node) QueryAsync(parent context.Context, group string, queries []service.ReadQuery, done func(i int, a service.Answer, err error)) {
	ctx, watch := n.reporter.begin(parent, group)
	b := router.ReadBatch{Requests: queries, Done: watch.addReads(queries, done)}
	if t, ok := n.router.Lookup(group); ok {
		n.router.QueryAll(ctx, t, n.confirmingEnds(ctx, t, b))
		return
	}
	go func() { // rare: the node may have to ask other nodes about the group
		t, err := n.catalogue.Resolve(ctx, group)
		if err != nil {
			b.Fail(err)
			return
		}
		n.router.QueryAll(ctx, t, n.confirmingEnds(ctx, t, b))
	}()
}

// confirmingEnds passes the errors of reads with a token through Client.ConfirmEnded.
func (n *Node) confirmingEnds(ctx context.Context, t router.Target, b router.ReadBatch) router.ReadBatch {
	if !slices.ContainsFunc(b.Requests, func(q service.ReadQuery) bool { return q.After.History != (engine.UUID{}) }) {
		return b
	}
	return router.ReadBatch{Requests: b.Requests, Done: func(i int, a service.Answer, err error) {
		if !errors.Is(err, engine.ErrOtherHistory) {
			b.Done(i, a, err)
			return
		}
		go func() {
			b.Done(i, service.Answer{}, n.catalogue.ConfirmEnded(ctx, t, b.Requests[i].After.History, err))
		}()
	}}
}

// View calls a function with the state machine of this node's replica, once that is new enough for the consistency. The
// function runs beside commands, as fsm.Machine.Query does. After an error, what it has seen must not be used.
// The error is ErrUnsupported if the group has no replica on this node.
func (n *Node) View(ctx context.Context, group string, c service.Consistency, view func(fsm.Machine)) error {
	t, err := n.catalogue.Resolve(ctx, group)
	switch {
	case err != nil:
		return err
	case t.Local == nil && slices.Contains(t.Info.Placed, n.cfg.ID):
		return engine.ErrMachineDown.Because("the replica of group %q on node %s is not running", group, n.cfg.Name)
	case t.Local == nil:
		return engine.ErrUnsupported.Because("node %s has no replica of group %q: send a query, or add a learner here", n.cfg.Name, group)
	}
	var after service.Answer
	if c != service.Stale {
		if after, err = n.router.Query(ctx, t, service.ReadQuery{Consistency: c, PositionOnly: true}); err != nil {
			return err
		}
	}
	return t.Local.View(ctx, after, view)
}
