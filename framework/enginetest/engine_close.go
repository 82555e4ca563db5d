package enginetest

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// engineCloseInFlight closes engines while all kinds of calls are in progress. Each call
// must return, each proposal must get its outcome, and the host must not be called
// afterwards.
func engineCloseInFlight(b *engineGroup) {
	for round := range 6 {
		n := b.leader()
		if round%3 == 2 {
			n = b.follower()
		}
		b.write(10)
		if round%2 == 1 {
			n.isolate() // so that the calls wait
		}
		wait := n.callEverything()
		b.t.Cleanup(wait) // after a failure, the calls end when the group is stopped
		time.Sleep(time.Duration(round) * 5 * time.Millisecond)
		b.until("the group can lose it", func() bool { return b.canStop(n) })
		e, h := n.e, n.host
		n.closeCleanly()
		wait()
		n.heal()
		b.afterClose(e, h)
		n.start()
		b.awaitCaughtUp(b.write(10))
	}
}

// engineCloseCutOff closes engines that are cut off and have much to send. Close gets an
// expired context, as after a crash, and must not wait for other replicas.
func engineCloseCutOff(b *engineGroup) {
	for _, n := range []*member{b.leader(), b.follower()} {
		n.isolate()
		n.send(times(100, 10_000)...)
		b.sleep(time.Second)
		n.crash()
		n.start()
		b.awaitCaughtUp(b.write(10))
	}
}

// callEverything calls all methods of an engine repeatedly until the engine is closed. The
// returned function waits until all calls have returned.
func (n *member) callEverything() (wait func()) {
	e, h, b := n.e, n.host, n.b
	var wg sync.WaitGroup
	again := func(f func(context.Context) error) {
		wg.Go(guard(b.t, func() {
			for {
				ctx, cancel := context.WithTimeout(context.Background(), within)
				err := f(ctx)
				cancel()
				if errors.Is(err, engine.ErrStopped) || e.Status().Role == engine.RoleStopped || h.isClosed() {
					return
				}
				time.Sleep(time.Millisecond)
			}
		}))
	}
	for range 4 {
		again(func(ctx context.Context) error { _, err := e.ReadIndex(ctx); return err })
		again(func(context.Context) error {
			batch := make([]engine.Proposal, 20)
			for i := range batch {
				batch[i] = b.record.proposal(engine.KindCommand, 50)
			}
			h.propose(e, batch)
			return nil
		})
	}
	if !b.s.Driver.Features.HasFixedMembers() {
		again(func(ctx context.Context) error {
			return e.Change(ctx, engine.Change{Op: engine.AddLearner, Node: "learner-1"}, 1<<60)
		})
	}
	if !b.s.Driver.Features.NoTransfer {
		again(func(ctx context.Context) error { return e.Transfer(ctx, "nobody") })
	}
	again(func(ctx context.Context) error {
		at := h.at()
		return e.Snapshot(ctx, at, state{at, 5000})
	})
	again(func(context.Context) error { _, _, err := e.Entries(1, 1<<20); return err })
	again(func(context.Context) error {
		_, r, err := e.OpenSnapshot()
		if err == nil {
			_, err = io.Copy(io.Discard, r)
			_ = r.Close()
		}
		return err
	})
	return wg.Wait
}

// afterClose checks that a closed engine reports its state and refuses all calls.
func (b *engineGroup) afterClose(e engine.Engine, h *host) {
	b.t.Helper()
	if s := e.Status(); s.Role != engine.RoleStopped || s.Err != nil {
		b.t.Errorf("after Close: %s, %v", s.Role, s.Err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	if err := e.Close(ctx); err != nil {
		b.t.Errorf("a second Close: %v", err)
	}
	_, readErr := e.ReadIndex(ctx)
	_, _, entriesErr := e.Entries(1, 1)
	_, _, openErr := e.OpenSnapshot()
	errs := map[string]error{"ReadIndex": readErr, "Entries": entriesErr, "OpenSnapshot": openErr, "Snapshot": e.Snapshot(ctx, h.at()+1, state{})}
	if !b.s.Driver.Features.HasFixedMembers() {
		errs["Change"] = e.Change(ctx, engine.Change{Op: engine.Remove, Node: h.id}, 0)
	}
	if !b.s.Driver.Features.NoTransfer {
		errs["Transfer"] = e.Transfer(ctx, "")
	}
	for what, err := range errs {
		if !errors.Is(err, engine.ErrStopped) || engine.HappenedOf(err) != engine.No {
			b.t.Errorf("%s after Close: %v, want ErrStopped", what, err)
		}
	}
}

// engineReopens: a replica that was closed and reopened reads its log and snapshot from its own
// disk. It does not need other replicas for that.
func engineReopens(b *engineGroup) {
	p := b.write(times(500, 100)...)
	b.awaitCaughtUp(p)
	for _, n := range b.nodes {
		n.snapshot(10_000)
	}
	p = b.write(times(50, 100)...)
	b.awaitCaughtUp(p)
	for _, n := range b.nodes {
		n.closeCleanly()
	}
	for _, n := range b.nodes {
		n.start()
		s := n.e.Status()
		if s.Last < p {
			b.t.Errorf(mark.Unsafe+"%s: reopened with the log up to %d, but closed at %d", n.id, s.Last, p)
		}
		if at := n.checkSnapshot(); at == 0 || at != s.Snapshot {
			b.t.Errorf(mark.Unsafe+"%s: reopened with a snapshot at %d, but its status says %d", n.id, at, s.Snapshot)
		}
		b.until("the host has been told of the snapshot", func() bool { return n.host.at() >= s.Snapshot })
		n.isolate() // so that the next replica cannot get entries from this one
	}
	for _, n := range b.nodes {
		n.heal()
	}
	b.leader()
	b.awaitCaughtUp(p)
}
