package router

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// This file takes the requests that any replica can serve to the other nodes, if this node's cannot.
// MayTryAnother is the one rule for when the next node is asked. The three loops differ in how they wait:
//
//	anyReplica     for a response that is due at once: a slow node does not hold up the next
//	WaitOnReplica  for a response that may take long: one node after the other
//	FollowRemote   for a stream: it goes on with another node, and tries those again that have failed long ago
//
// A replica that captures or has stalled (replica.SentAway) may only be slower than the others. If none of those helps,
// the request comes back to it with replica.Staying, once.

// A need is what a request wants of a replica. Each includes those before it.
type need int

const (
	AnyState  need = iota // any state, however old
	LiveState             // a state that goes on: the replica hears a leader, and its machine runs
	PastState             // events or deferred results, which a replica may have dropped, or never kept
)

// MayTryAnother reports whether a request that has failed on one node may succeed on another.
func MayTryAnother(err error, n need) bool {
	return mayRetryElsewhere(err) || peer.IsUnreachable(err) ||
		n >= LiveState && (errors.Is(err, engine.ErrNoQuorum) || errors.Is(err, engine.ErrMachineDown)) ||
		n >= PastState && (errors.Is(err, engine.ErrCompacted) || errors.Is(err, engine.ErrUnsupported))
}

func noNodeReached(group string) error {
	return engine.ErrNoQuorum.Because("no node of group %q can be reached", group)
}

// anyReplica asks the nodes of a group that has no replica on this node, and returns the first
// response. Nodes that gossip counts as gone come last. If a node cannot respond, or takes longer than
// peercalls.AskNextAfter, the next node is asked too. So several calls of the given function may run at once.
func anyReplica[T any](ctx context.Context, r *Router, t Target, ask func(context.Context, *peer.Peer) (T, error)) (out T, err error) {
	type reply struct {
		out T
		err error
	}
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	nodes := r.cfg.Gossip.PresentFirst(t.Info.Placed)
	replies := make(chan reply, len(nodes))
	err = noNodeReached(t.Info.Name)
	for asked := 0; len(nodes) > 0 || asked > 0; {
		var late <-chan time.Time
		if len(nodes) > 0 {
			p, perr := r.cfg.Others.Peers.Get(nodes[0])
			if perr != nil {
				return out, perr
			}
			go func() {
				out, err := ask(waiting, p)
				replies <- reply{out, err}
			}()
			asked++
			if nodes = nodes[1:]; len(nodes) > 0 {
				late = time.After(peercalls.AskNextAfter)
			}
		}
		select {
		case <-late:
		case got := <-replies:
			asked--
			if got.err == nil || ctx.Err() != nil || !MayTryAnother(got.err, AnyState) {
				return got.out, r.FinalError(t, got.err)
			}
			err = got.err
		}
	}
	return out, r.FinalError(t, err)
}

// WaitOnReplica waits on this node's replica. If there is none, or it lacks what is asked for, it tries
// the others in turn. The error is ErrCompacted if one has said so, and none knew better.
func WaitOnReplica[A any](ctx context.Context, r *Router, t Target, client string, slots int,
	local func(context.Context, *replica.Group) (A, error), remote func(context.Context, *peer.Peer) (A, error),
) (a A, err error) {
	err = noNodeReached(t.Info.Name)
	if t.Local != nil {
		if a, err = local(ctx, t.Local); !errors.Is(err, engine.ErrNotLeader) && !errors.Is(err, engine.ErrCompacted) && !errors.Is(err, engine.ErrMachineDown) {
			return a, err
		}
	}
	heldUp := replica.SentAway(err)
	if !r.remoteWaits.enter(client, slots) {
		if heldUp {
			return local(replica.Staying(ctx), t.Local)
		}
		return a, engine.ErrBusy.Because("this node passes on too many waits of this client: end some, or use a node with a replica of group %q", t.Info.Name)
	}
	defer r.remoteWaits.leave(client)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.cfg.Running, cancel)()
	for _, id := range r.cfg.Gossip.PresentFirst(t.Info.Placed) {
		if t.Local != nil && r.cfg.Gossip.Gone(id) {
			continue
		}
		var answer A
		failure := r.cfg.Others.Await(ctx, id, func(ctx context.Context, p *peer.Peer) (err error) {
			answer, err = remote(ctx, p)
			return err
		})
		if r.cfg.Running.Err() != nil {
			return a, engine.ErrStopped
		}
		if !MayTryAnother(failure, PastState) {
			return answer, failure
		}
		if !errors.Is(err, engine.ErrCompacted) && !mayRetryElsewhere(failure) {
			err = failure
		}
	}
	if heldUp {
		return local(replica.Staying(ctx), t.Local)
	}
	return a, err
}

// FollowRemote follows a group on other nodes: this node has no replica of it, or one that may be too
// far behind to know the history. It calls the function with a node whose replica is in the given
// history, and with that replica's state. If the replica fails, it calls the function again with
// another one, in the same history. It gives up when all have failed in quick succession.
func (r *Router) FollowRemote(ctx context.Context, t Target, history engine.UUID, follow func(context.Context, *peer.Peer, service.Token) error) error {
	left := *t.Info
	for {
		p, now, err := r.pickReplica(ctx, &left, history)
		if err != nil {
			return err
		}
		began := time.Now()
		err = r.cfg.Others.Await(ctx, p.Node, func(ctx context.Context, p *peer.Peer) error { return follow(ctx, p, now) })
		history = now.History
		if g := r.cfg.Views.Get().ByID[left.ID]; g != nil && time.Since(began) > r.cfg.Tick {
			left.Placed = g.Placed // those that failed earlier may be back, and the group may have moved
		}
		left.Placed = slices.DeleteFunc(slices.Clone(left.Placed), func(id engine.NodeID) bool { return id == p.Node })
		if !MayTryAnother(err, LiveState) || ctx.Err() != nil || len(left.Placed) == 0 && !mayRetryElsewhere(err) {
			return err
		}
	}
}

// pickReplica finds a replica in the given history, or in any history if that is zero. It takes up
// to CallTimeout even if ctx ends, because a wait that has timed out must return a state too.
func (r *Router) pickReplica(ctx context.Context, info *service.GroupInfo, history engine.UUID) (*peer.Peer, service.Token, error) {
	type found struct {
		p   *peer.Peer
		now service.Token
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.cfg.CallTimeout)
	defer cancel()
	f, err := anyReplica(ctx, r, Target{Info: info}, func(ctx context.Context, p *peer.Peer) (found, error) {
		now, err := stateIn(ctx, info.Name, history, r.cfg.Tick/20, func() (service.ReplicaStatus, error) { return r.cfg.Others.ReplicaState(ctx, p.Node, info.ID) })
		return found{p, now}, err
	})
	if mayRetryElsewhere(err) || errors.Is(err, engine.ErrDeadline) {
		err = engine.ErrNoQuorum.Because("this node reaches no replica of group %q that can be followed (%v)", info.Name, err)
	}
	return f.p, f.now, err
}

// stateIn returns the state of a replica if it is in the given history, or if that is zero. Another
// history may only mean that the replica is behind. So the given one has ended only if a leader says so
// that has executed all that it had at the first question.
func stateIn(ctx context.Context, group string, history engine.UUID, pause time.Duration, ask func() (service.ReplicaStatus, error)) (service.Token, error) {
	s, err := ask()
	for first := s; ; s, err = ask() {
		switch {
		case err != nil || history == (engine.UUID{}) || history == s.History:
			return service.Token{History: s.History, Number: s.Number}, err
		case s.Role != engine.RoleLeader.String() || s.Term != first.Term || ctx.Err() != nil:
			return service.Token{}, engine.ErrNotLeader
		case s.Applied >= first.Last:
			return service.Token{}, service.HistoryEnded(group)
		}
		notify.Sleep(ctx, pause)
	}
}
