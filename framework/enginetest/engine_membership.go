package enginetest

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/node/streamnet"
)

// addLearnerIfPossible returns nil if the engine has fixed members.
func (b *engineGroup) addLearnerIfPossible() *member {
	if b.s.Driver.Features.HasFixedMembers() {
		return nil
	}
	n := b.add(nil)
	n.start()
	b.change(engine.AddLearner, n)
	return n
}

// engineTransferRefused: a transfer to a node that cannot lead is refused. The leader must
// keep leading and commit all its proposals.
func engineTransferRefused(b *engineGroup) {
	unable := map[string]engine.NodeID{"a stranger": "stranger"}
	if n := b.addLearnerIfPossible(); n != nil {
		unable["a learner"] = n.id
	}
	b.awaitCaughtUp(b.write(10))
	l := b.leader()
	unable["itself"] = l.id
	term := l.e.Status().Term
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	for what, to := range unable {
		refs := l.send(times(10, 20)...)
		if err := l.e.Transfer(ctx, to); err == nil || engine.HappenedOf(err) != engine.No {
			b.t.Errorf("a transfer to %s: %v", what, err)
		}
		for _, ref := range refs {
			if o := b.outcome(ref); o.Err != nil {
				b.t.Errorf("a proposal during a transfer to %s: %v", what, o.Err)
			}
		}
	}
	if err := b.follower().e.Transfer(ctx, ""); !errors.Is(err, engine.ErrNotLeader) {
		b.t.Errorf("a transfer requested from a follower: %v", err)
	}
	if s := l.e.Status(); s.Role != engine.RoleLeader || s.Term != term {
		b.t.Errorf("%s is %s in term %d, but led in term %d", l.id, s.Role, s.Term, term)
	}
}

// engineTransferUnderLoad: during a transfer of leadership, each proposal is either
// committed or refused, and the chosen node becomes leader.
func engineTransferUnderLoad(b *engineGroup) {
	b.record.wantBoth = true
	for range 5 {
		l, to := b.leader(), b.follower()
		before := l.send(times(50, 20)...)
		stop := make(chan struct{})
		var wg sync.WaitGroup
		endLoad := sync.OnceFunc(func() { close(stop); wg.Wait() })
		defer endLoad()
		wg.Go(guard(b.t, func() {
			for {
				l.send(times(5, 20)...)
				select {
				case <-stop:
					return
				case <-time.After(time.Millisecond):
				}
			}
		}))
		ctx, cancel := context.WithTimeout(context.Background(), within)
		err := l.e.Transfer(ctx, to.id)
		cancel()
		if err != nil {
			b.t.Errorf("from %s to %s: %v", l.id, to.id, err)
		}
		endLoad()
		for _, ref := range before {
			if o := b.outcome(ref); o.Err != nil && engine.HappenedOf(o.Err) != engine.No {
				b.t.Errorf("a proposal before the transfer: %v", o.Err)
			}
		}
		b.until("the chosen node leads", func() bool { return to.e.Status().Role == engine.RoleLeader })
	}
}

// engineTransferFails: a transfer to a node that does not answer ends with an error, and
// the group continues under some leader.
func engineTransferFails(b *engineGroup) {
	l, to := b.leader(), b.follower()
	to.isolate()
	b.write(10) // the isolated replica lacks this entry
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	if err := l.e.Transfer(ctx, to.id); err == nil {
		b.t.Error("leadership was handed to a replica that is cut off")
	}
	b.write(10)
	to.heal()
}

// engineChangeRefused: a membership change is refused if it is based on another
// membership, if the replica does not lead, or if another change is in progress.
func engineChangeRefused(b *engineGroup) {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	l := b.leader()
	was := l.e.Status().Membership
	add := func(id engine.NodeID) engine.Change {
		return engine.Change{Op: engine.AddLearner, Node: id}
	}
	if err := b.follower().e.Change(ctx, add("x"), 0); !errors.Is(err, engine.ErrNotLeader) {
		b.t.Errorf("asked of a follower: %v", err)
	}
	if err := l.e.Change(ctx, add("x"), was.ID+1); !errors.Is(err, engine.ErrMembershipChanged) {
		b.t.Errorf("based on an unknown membership: %v", err)
	}
	if err := l.e.Change(ctx, add("x"), was.ID); err != nil {
		b.t.Fatalf("based on the present membership: %v", err)
	}
	now := l.e.Status().Membership
	if _, in := now.Find("x"); !in || now.ID <= was.ID || !now.Committed {
		b.t.Errorf("after %+v: %+v", was, now)
	}
	if err := l.e.Change(ctx, add("y"), was.ID); !errors.Is(err, engine.ErrMembershipChanged) || engine.HappenedOf(err) != engine.No {
		b.t.Errorf("based on the previous membership: %v", err)
	}
	// Of many concurrent changes, one is made and the others are refused.
	var mu sync.Mutex
	done := map[engine.NodeID]error{}
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(guard(b.t, func() {
			id := engine.NodeID(string(rune('a' + i)))
			err := l.e.Change(ctx, add(id), now.ID)
			mu.Lock()
			done[id] = err
			mu.Unlock()
		}))
	}
	wg.Wait()
	made := 0
	for id, err := range done {
		_, in := l.e.Status().Membership.Find(id)
		switch {
		case err == nil:
			made++
		case engine.HappenedOf(err) != engine.No, !errors.Is(err, engine.ErrChangeInProgress) && !errors.Is(err, engine.ErrMembershipChanged):
			b.t.Errorf("one of many at once: %v", err)
		}
		if in != (err == nil) {
			b.t.Errorf(mark.Unsafe+"member %s: %v, and the answer was %v", id, in, err)
		}
	}
	if made != 1 {
		b.t.Errorf(mark.Unsafe+"of eight changes based on the same membership, %d were made", made)
	}
}

// engineLearnerStays: a learner that is never promoted receives everything but does not
// vote.
func engineLearnerStays(b *engineGroup) {
	n := b.add(nil)
	n.start()
	b.change(engine.AddLearner, n)
	b.awaitCaughtUp(b.write(times(10, 100)...))
	if s := n.e.Status(); s.Role != engine.RoleLearner {
		b.t.Errorf("a learner reports the role %s", s.Role)
	}
	// The group does not need the learner.
	n.isolate()
	b.write(times(10, 100)...)
	n.heal()
	// A leader that reaches only the learner has no quorum.
	l := b.leader()
	for _, v := range b.nodes[:3] {
		if v != l {
			for _, o := range []*member{l, n} {
				v.faults.Cut(o.id, streamnet.BothWays)
				o.faults.Cut(v.id, streamnet.BothWays)
			}
		}
	}
	refs := l.send(times(5, 20)...)
	now := b.leader(l)
	if now == n {
		b.t.Error(mark.Unsafe + "a learner leads")
	}
	for _, ref := range refs {
		if o := b.outcome(ref); o.Err == nil {
			b.t.Error(mark.Unsafe + "a leader and a learner made a majority of three voters")
		}
	}
}
