package embedding

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"testing"
	"time"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
)

// contest is three nodes that take the lock "l". Its tests follow one another, and each leaves the lock free.
type contest struct {
	t     *testing.T
	ctx   context.Context
	nodes []*diarchy.Node
	locks []*diarchy.Locks
}

func TestLocksAndElections_extended(t *testing.T) {
	onThreeNodes(t, func(t *testing.T, nodes []*diarchy.Node) {
		c := &contest{t: t, ctx: within(t), nodes: nodes}
		for _, n := range nodes {
			ls, err := diarchy.OpenLocks(c.ctx, n, diarchy.GroupSpec{Name: "kv"})
			c.is(err, nil)
			c.locks = append(c.locks, ls)
		}
		c.passesInOrder()
		c.refusedCallsLeaveNothing()
		c.lostByDeletion()
		c.waiterOutlastsARestore()
		c.lostWithTheQuorum()
	})
}

func (c *contest) is(err, want error) {
	c.t.Helper()
	if !errors.Is(err, want) {
		c.t.Fatalf("got %v, want %v", err, want)
	}
}

// ask returns when the group has a node's request, with a function that waits for its end. The timeout is too
// long to clean up.
func (c *contest) ask(ctx context.Context, node int) (await func(want error) *diarchy.Lock) {
	before, err := c.nodes[node].Framework().Query(c.ctx, "kv", service.ReadQuery{Data: kv.GetQuery("l")})
	c.is(err, nil)
	var l *diarchy.Lock
	ended := make(chan error, 1)
	go func() {
		var err error
		l, err = c.locks[node].Lock(ctx, "l", diarchy.LockOptions{Value: []byte{byte(node)}, Timeout: time.Hour})
		ended <- err
	}()
	_, err = c.nodes[node].Framework().WaitAfter(c.ctx, "kv", before.Token)
	c.is(err, nil)
	return func(want error) *diarchy.Lock { c.t.Helper(); c.is(<-ended, want); return l }
}

func (c *contest) passesInOrder() {
	leaders, stop := iter.Pull2(c.locks[1].Observe(c.ctx, "l"))
	defer stop()
	var last uint64
	for node, await := range []func(error) *diarchy.Lock{c.ask(c.ctx, 0), c.ask(c.ctx, 1), c.ask(c.ctx, 2)} {
		l := await(nil)
		if h, err, _ := leaders(); err != nil || h.Token != l.Token() || h.Token <= last || h.Value[0] != byte(node) {
			c.t.Fatalf("node %d has the token %d after %d, and the leader is %+v, %v", node, l.Token(), last, h, err)
		}
		last = l.Token()
		c.is(l.Context().Err(), nil)
		c.is(errors.Join(l.Unlock(c.ctx), l.Unlock(c.ctx)), nil)
		c.is(l.Context().Err(), context.Canceled)
	}
	if h, err, _ := leaders(); err != nil || h.Token != 0 {
		c.t.Fatal(h, err)
	}
}

func (c *contest) refusedCallsLeaveNothing() {
	holder := c.ask(c.ctx, 0)(nil)
	_, err := c.locks[1].TryLock(c.ctx, "l", diarchy.LockOptions{})
	c.is(err, engine.ErrConflict)
	_, err = c.locks[1].Lock(c.ctx, "", diarchy.LockOptions{})
	c.is(err, engine.ErrInvalid)
	impatient, cancel := context.WithCancel(c.ctx)
	await := c.ask(impatient, 1)
	cancel()
	await(context.Canceled)
	_ = holder.Unlock(impatient) // goes on in the background
	c.is(c.ask(c.ctx, 2)(nil).Unlock(c.ctx), nil)
}

func (c *contest) awaitLoss(l *diarchy.Lock, why error) {
	c.t.Helper()
	select {
	case <-l.Context().Done():
	case <-c.ctx.Done():
	}
	c.is(context.Cause(l.Context()), why)
	c.is(l.Unlock(c.ctx), why)
}

func (c *contest) lostByDeletion() {
	holder := c.ask(c.ctx, 0)(nil)
	c.is(holder.Context().Err(), nil)
	await := c.ask(c.ctx, 1)
	_, err := c.nodes[2].Framework().Propose(c.ctx, "kv", service.Command{Data: kv.Delete("l")})
	c.is(err, nil)
	c.awaitLoss(holder, engine.ErrConflict)
	c.is(await(nil).Unlock(c.ctx), nil)
}

// A restore ends all sessions.
func (c *contest) waiterOutlastsARestore() {
	holder, await := c.ask(c.ctx, 0)(nil), c.ask(c.ctx, 1)
	var backup bytes.Buffer
	_, err := c.nodes[0].Framework().Backup(c.ctx, "kv", &backup)
	c.is(err, nil)
	_, err = c.nodes[0].Framework().Restore(c.ctx, "kv", &backup, service.RestoreOptions{})
	c.is(err, nil)
	c.is(await(nil).Unlock(c.ctx), nil)
	c.is(holder.Unlock(c.ctx), engine.ErrSessionExpired)
}

func (c *contest) lostWithTheQuorum() {
	holder, err := c.locks[0].Lock(c.ctx, "l", diarchy.LockOptions{Timeout: 3 * time.Second})
	c.is(err, nil)
	c.is(errors.Join(c.nodes[1].Close(), c.nodes[2].Close()), nil)
	c.awaitLoss(holder, engine.ErrSessionExpired)
}
