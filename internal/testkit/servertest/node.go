package servertest

import (
	"context"
	"fmt"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// Node is the real node under one of its names. The Cluster's failures and its choice of a leader apply to the
// methods below.
type Node struct {
	service.Service
	c  *Cluster
	i  int
	id engine.NodeID

	clientAddr string // guarded by c.mu
}

// SetClientAddr sets the client address that the node reports.
func (n *Node) SetClientAddr(addr string) {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	n.clientAddr = addr
}

func (n *Node) name() string { return fmt.Sprint("n", n.i+1) }

// Self implements service.Service. All Clusters have the same id, like the sites of one cluster.
func (n *Node) Self() service.NodeInfo {
	info := n.Service.Self()
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	info.ID, info.Name, info.ClientAddr = n.id, n.name(), n.clientAddr
	info.Cluster = engine.UUID{0: 9}
	return info
}

// Nodes implements service.Service.
func (n *Node) Nodes(context.Context) (all []service.NodeInfo, _ error) {
	for _, other := range n.c.nodes {
		info := other.Self()
		info.Self = other == n
		all = append(all, info)
	}
	return all, nil
}

// route returns the error for a request that needs the leader and does not get there.
func (n *Node) route(ctx context.Context, noForward bool) error {
	if err := n.c.fault(ctx); err != nil {
		return err
	}
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	switch leader := n.c.leader; {
	case leader < 0 && noForward:
		return engine.ErrNotLeader
	case leader < 0:
		return engine.ErrNoQuorum
	case leader != n.i && noForward:
		e := engine.ErrNotLeader.Because("node %d leads", leader)
		e.Leader, e.LeaderAddr = n.c.nodes[leader].id, n.c.nodes[leader].clientAddr
		return e
	}
	return nil
}

// isUndisturbed reports whether route would let every request pass at once.
func (n *Node) isUndisturbed() bool {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	return n.c.leader == n.i && n.c.hang == nil && len(n.c.fail) == 0
}

// Propose implements service.Service.
func (n *Node) Propose(ctx context.Context, group string, c service.Command) (service.Receipt, error) {
	if err := n.route(ctx, c.NoForward); err != nil {
		return service.Receipt{}, err
	}
	return n.c.answer(n.Service.Propose(ctx, group, c))
}

// ProposeAsync implements service.Service.
func (n *Node) ProposeAsync(ctx context.Context, group string, cs []service.Command, done func(int, service.Receipt, error)) {
	if n.isUndisturbed() {
		n.Service.ProposeAsync(ctx, group, cs, func(i int, rec service.Receipt, err error) {
			rec, err = n.c.answer(rec, err)
			done(i, rec, err)
		})
		return
	}
	go func() {
		for i, c := range cs {
			rec, err := n.Propose(ctx, group, c)
			done(i, rec, err)
		}
	}()
}

// Query implements service.Service.
func (n *Node) Query(ctx context.Context, group string, q service.ReadQuery) (service.Answer, error) {
	if err := n.route(ctx, q.NoForward && q.Consistency != service.Stale); err != nil {
		return service.Answer{}, err
	}
	return n.Service.Query(ctx, group, q)
}

// QueryAsync implements service.Service.
func (n *Node) QueryAsync(ctx context.Context, group string, queries []service.ReadQuery, done func(int, service.Answer, error)) {
	if n.isUndisturbed() {
		n.Service.QueryAsync(ctx, group, queries, done)
		return
	}
	QueryEach(ctx, n, group, queries, done)
}

// QueryEach is the method QueryAsync for a wrapper that replaces Query.
func QueryEach(ctx context.Context, s service.Service, group string, queries []service.ReadQuery, done func(int, service.Answer, error)) {
	for i, q := range queries {
		go func() {
			a, err := s.Query(ctx, group, q)
			done(i, a, err)
		}()
	}
}

// OpenSession implements service.Service.
func (n *Node) OpenSession(ctx context.Context, group string, id service.SessionID, o service.SessionOptions) error {
	if err := n.route(ctx, false); err != nil {
		return err
	}
	if err := n.Service.OpenSession(ctx, group, id, o); err != nil {
		return err
	}
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	n.c.sessions[id] = o.Owner
	return nil
}

// CloseSession implements service.Service.
func (n *Node) CloseSession(ctx context.Context, group string, id service.SessionID, owner service.Owner) error {
	if err := n.route(ctx, false); err != nil {
		return err
	}
	if err := n.Service.CloseSession(ctx, group, id, owner); err != nil {
		return err
	}
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	delete(n.c.sessions, id)
	return nil
}

// TailFrom implements service.Service.
func (n *Node) TailFrom(ctx context.Context, group string, from service.Token, each func(service.TailEntry) error) error {
	if err := n.route(ctx, false); err != nil {
		return err
	}
	n.c.mu.Lock()
	oldest := n.c.oldest
	n.c.mu.Unlock()
	if from.Number > 0 && from.Number < oldest {
		e := engine.ErrCompacted.Because("the oldest kept is %d", oldest)
		e.Index = oldest
		return e
	}
	return n.Service.TailFrom(ctx, group, from, each)
}

// Backup implements service.Service.
func (n *Node) Backup(ctx context.Context, group string, w io.Writer) (service.SnapshotReport, error) {
	if err := n.route(ctx, false); err != nil {
		return service.SnapshotReport{}, err
	}
	return n.Service.Backup(ctx, group, w)
}

// Groups implements service.Service.
func (n *Node) Groups(ctx context.Context) ([]service.GroupInfo, error) {
	if err := n.c.fault(ctx); err != nil {
		return nil, err
	}
	return n.Service.Groups(ctx)
}

// GroupStatus implements service.Service.
func (n *Node) GroupStatus(ctx context.Context, group string) (service.GroupStatus, error) {
	if err := n.route(ctx, false); err != nil {
		return service.GroupStatus{}, err
	}
	s, err := n.Service.GroupStatus(ctx, group)
	for i := range s.Replicas {
		n.c.editStatus(&s.Replicas[i])
	}
	return s, err
}

// LocalStatus implements service.Service.
func (n *Node) LocalStatus(group string) (service.ReplicaStatus, error) {
	r, err := n.Service.LocalStatus(group)
	r.Name = n.name()
	n.c.editStatus(&r)
	return r, err
}
