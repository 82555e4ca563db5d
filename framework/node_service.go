package framework

import (
	"context"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

// resolveForCommand finds the group for a client's command. It refuses the system group, to which
// only the framework itself may send commands.
func (n *Node) resolveForCommand(ctx context.Context, group string) (target, error) {
	t, err := n.resolve(ctx, group)
	if err == nil && t.info.System {
		return t, engine.ErrDenied.Because("the system group takes no commands from clients")
	}
	return t, err
}

// Propose implements Service.
func (n *Node) Propose(ctx context.Context, group string, c service.Command) (service.Receipt, error) {
	ended := n.watch(ctx, group, "write")
	if ended == nil {
		return n.proposeIn(ctx, group, c)
	}
	c.Measure = true
	r, err := n.proposeIn(ctx, group, c)
	ended(r.Stages, err)
	return r, err
}

func (n *Node) proposeIn(ctx context.Context, group string, c service.Command) (service.Receipt, error) {
	t, err := n.resolveForCommand(ctx, group)
	if err != nil {
		return service.Receipt{}, err
	}
	return n.propose(ctx, t, c)
}

// ProposeAsync implements Service.
func (n *Node) ProposeAsync(ctx context.Context, group string, cs []service.Command, done func(i int, r service.Receipt, err error)) {
	watched, ended := n.watchAll(ctx, group, cs, done)
	n.proposeAsync(ctx, group, watched, ended)
}

func (n *Node) proposeAsync(ctx context.Context, group string, cs []service.Command, done func(i int, r service.Receipt, err error)) {
	t, ok := n.lookup(group)
	if ok && !t.info.System {
		f := &asyncFlow{n: n, ctx: ctx, t: t, cs: cs, done: done}
		f.start()
		return
	}
	// This node does not know the group, which is rare. It may have to ask other nodes about
	// the group. It does so in a goroutine, because ProposeAsync must not block.
	go func() {
		t, err := n.resolveForCommand(ctx, group)
		if err != nil {
			for i := range cs {
				done(i, service.Receipt{}, err)
			}
			return
		}
		f := &asyncFlow{n: n, ctx: ctx, t: t, cs: cs, done: done}
		f.start()
	}()
}

// asyncFlow sends the commands of one ProposeAsync, each to at most two nodes.
type asyncFlow struct {
	n    *Node
	ctx  context.Context
	t    target
	cs   []service.Command
	done func(i int, r service.Receipt, err error)
}

func (f *asyncFlow) start() {
	if f.t.local != nil {
		s := f.t.local.EngineStatus()
		if s.Role == engine.RoleLeader || s.Leader == "" || s.Leader == f.n.cfg.ID {
			f.t.local.ProposeAsync(f.ctx, f.cs, f.fromLocal)
			return
		}
		f.forwardAll(s.Leader)
		return
	}
	if id := f.n.leaderHint(f.t.info.ID); id != "" {
		f.forwardAll(id)
		return
	}
	go func() {
		wait, cancel := context.WithTimeout(f.ctx, f.n.cfg.LeaderWait)
		defer cancel()
		id, err := f.n.leader(wait, &f.t, "", f.n.cfg.Tick)
		if err == nil && id == f.n.cfg.ID {
			f.t.local.ProposeAsync(f.ctx, f.cs, f.fromLocal)
			return
		}
		if err != nil {
			for i := range f.cs {
				f.answer(i, service.Receipt{}, err)
			}
			return
		}
		f.forwardAll(id)
	}()
}

// forwardAll sends the leader all commands that may be forwarded.
func (f *asyncFlow) forwardAll(leader engine.NodeID) {
	which := make([]int, 0, len(f.cs))
	for i := range f.cs {
		if !f.cs[i].NoForward {
			which = append(which, i)
			continue
		}
		f.answer(i, service.Receipt{}, &engine.Error{Code: engine.CodeNotLeader, Message: engine.ErrNotLeader.Message, Leader: leader})
	}
	f.forward(leader, which, func(i int, r service.Receipt, err error) { f.fromRemote(leader, i, r, err) })
}

func (f *asyncFlow) forward(to engine.NodeID, which []int, done func(i int, r service.Receipt, err error)) {
	if len(which) == 0 {
		return
	}
	p, err := f.n.peers.Get(to)
	if err != nil {
		for _, i := range which {
			done(i, service.Receipt{}, err)
		}
		return
	}
	p.Lane.Submit(f.ctx, f.t.info.ID, f.cs, which, done)
}

func (f *asyncFlow) answer(i int, r service.Receipt, err error) { f.done(i, r, f.n.clientError(err)) }

// fromLocal handles the answer of this node's replica. If the replica has just lost
// leadership and knows the new leader, the command is sent to the new leader.
func (f *asyncFlow) fromLocal(i int, r service.Receipt, err error) {
	var e *engine.Error
	if err == nil || f.cs[i].NoForward || !errors.As(err, &e) || e.Code != engine.CodeNotLeader || e.Happened != engine.No {
		f.answer(i, r, err)
		return
	}
	if e.Leader == "" || e.Leader == f.n.cfg.ID {
		f.answer(i, r, err)
		return
	}
	f.forward(e.Leader, []int{i}, f.answer)
}

// fromRemote handles the answer of the node that was believed to lead. If that node
// does not lead, and the leader is known by now, the command is sent to the leader.
func (f *asyncFlow) fromRemote(asked engine.NodeID, i int, r service.Receipt, err error) {
	if err == nil || !mayRetryElsewhere(err) && !peer.IsUnreachable(err) {
		f.answer(i, r, err)
		return
	}
	f.n.updateHint(f.t, asked, err)
	next := f.n.leaderHint(f.t.info.ID)
	if f.t.local != nil {
		next = f.t.local.EngineStatus().Leader
	}
	switch {
	case next == "" || next == asked || next == f.n.cfg.ID && f.t.local == nil:
		f.answer(i, r, err)
	case next == f.n.cfg.ID:
		f.t.local.ProposeAsync(f.ctx, f.cs[i:i+1], func(_ int, r service.Receipt, err error) { f.answer(i, r, err) })
	default:
		f.forward(next, []int{i}, f.answer)
	}
}

// Query implements Service.
func (n *Node) Query(ctx context.Context, group string, q service.ReadQuery) (service.Answer, error) {
	ended := n.watch(ctx, group, "read")
	a, err := n.queryIn(ctx, group, q)
	if ended != nil {
		ended(service.Stages{}, err)
	}
	return a, err
}

func (n *Node) queryIn(ctx context.Context, group string, q service.ReadQuery) (service.Answer, error) {
	t, err := n.resolve(ctx, group)
	if err != nil {
		return service.Answer{}, err
	}
	if q.Consistency != service.Stale {
		return n.query(ctx, t, q)
	}
	if t.local != nil {
		a, err := t.local.Query(ctx, q)
		return a, n.clientError(err)
	}
	if q.NoForward {
		return service.Answer{}, n.clientError(&engine.Error{Code: engine.CodeNotLeader, Message: "this node has no replica of the group", Leader: n.leaderHint(t.info.ID)})
	}
	return anyReplica(ctx, n, t, func(ctx context.Context, p *peer.Peer) (service.Answer, error) {
		return p.QueryGroup(ctx, t.info.ID, q)
	})
}

// anyReplica asks the nodes of a group that has no replica on this node, and returns the first
// answer. Nodes that gossip counts as gone come last. If a node cannot answer, or takes longer than
// askNextAfter, the next node is asked too. So several calls of the given function may run at once.
func anyReplica[T any](ctx context.Context, n *Node, t target, ask func(context.Context, *peer.Peer) (T, error)) (out T, err error) {
	type reply struct {
		out T
		err error
	}
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	nodes := n.presentFirst(t.info.Placed)
	replies := make(chan reply, len(nodes))
	err = engine.ErrNoQuorum.Because("no node of group %q can be reached", t.info.Name)
	for asked := 0; len(nodes) > 0 || asked > 0; {
		var late <-chan time.Time
		if len(nodes) > 0 {
			p, perr := n.peers.Get(nodes[0])
			if perr != nil {
				return out, perr
			}
			go func() {
				out, err := ask(waiting, p)
				replies <- reply{out, err}
			}()
			asked++
			if nodes = nodes[1:]; len(nodes) > 0 {
				late = time.After(askNextAfter)
			}
		}
		select {
		case <-late:
		case r := <-replies:
			asked--
			if r.err == nil || ctx.Err() != nil || !mayRetryElsewhere(r.err) && !peer.IsUnreachable(r.err) {
				return r.out, n.clientError(r.err)
			}
			err = r.err
		}
	}
	return out, n.clientError(err)
}

// presentFirst returns the ids of the other nodes. Those that gossip counts as gone come
// last.
func (n *Node) presentFirst(ids []engine.NodeID) []engine.NodeID {
	var here, gone []engine.NodeID
	for _, id := range ids {
		switch {
		case id == n.cfg.ID:
		case n.gone(id):
			gone = append(gone, id)
		default:
			here = append(here, id)
		}
	}
	return append(here, gone...)
}

// OpenSession implements Service.
func (n *Node) OpenSession(ctx context.Context, group string, id service.SessionID, o service.SessionOptions) error {
	return n.session(ctx, group, &peerpb.SessionRequest{Id: id[:], Ordered: o.Ordered}, func(g *replica.Group) error { return g.OpenSession(ctx, id, o) })
}

// CloseSession implements Service.
func (n *Node) CloseSession(ctx context.Context, group string, id service.SessionID) error {
	return n.session(ctx, group, &peerpb.SessionRequest{Id: id[:], Close: true}, func(g *replica.Group) error { return g.CloseSession(ctx, id) })
}

func (n *Node) session(ctx context.Context, group string, q *peerpb.SessionRequest, local func(*replica.Group) error) error {
	t, err := n.resolveForCommand(ctx, group)
	if err != nil {
		return err
	}
	q.Group = t.info.ID[:]
	_, err = route(ctx, n, t, false,
		func(g *replica.Group) (struct{}, error) { return struct{}{}, local(g) },
		func(p *peer.Peer) (struct{}, error) {
			return peer.AskLeader(ctx, n.peers, t.info.ID, p.Node, true, func(ctx context.Context) (struct{}, error) {
				ctx, sent := peer.WatchSent(ctx)
				_, err := p.Session(ctx, q)
				return struct{}{}, peer.CallError(p.Node, err, true, sent.Load())
			})
		})
	return err
}

// LocalStatus implements Service.
func (n *Node) LocalStatus(group string) (service.ReplicaStatus, error) {
	r := n.table.Load().byName[group]
	if r == nil {
		return service.ReplicaStatus{}, engine.ErrNoSuchGroup.Because("this node has no replica of group %q", group)
	}
	return r.report().Status, nil
}
