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

// smallQueue configures the engines of engineRefusals.
func smallQueue(c *engine.Config) {
	c.EntryBytesMax, c.QueueMax, c.QueueBytesMax = 100, 10, 500
}

// expectRefused checks that a proposal was refused for the given reason.
func (b *engineGroup) expectRefused(what string, ref uint64, why *engine.Error) {
	b.t.Helper()
	if o := b.outcome(ref); !errors.Is(o.Err, why) || engine.HappenedOf(o.Err) != engine.No {
		b.t.Errorf("%s: %v, want %v", what, o.Err, why)
	}
}

// engineRefusals: proposals that cannot be accepted are refused at once, with the reason.
// If a proposal does not fit into the queue, all later proposals of the batch are refused
// too.
func engineRefusals(b *engineGroup) {
	l, f := b.leader(), b.follower()
	b.until("the follower knows its leader", func() bool { return f.e.Status().Leader == l.id })
	ref := f.send(10)[0]
	b.expectRefused("on a follower", ref, engine.ErrNotLeader)
	if e := engine.AsError(b.outcome(ref).Err); e.Leader != l.id {
		b.t.Errorf("the refusal names %q as the leader, want %s", e.Leader, l.id)
	}
	b.expectRefused("one byte too long", l.send(101)[0], engine.ErrTooLarge)
	b.write(100)
	kindless := b.record.proposal(9, 10)
	l.host.propose(l.e, []engine.Proposal{kindless})
	b.expectRefused("of an unknown kind", kindless.Ref, engine.ErrInvalid)

	l = b.leader()
	l.isolate() // nothing can be committed, so accepted proposals stay in the queue
	refs := l.send(times(15, 10)...)
	for _, ref := range refs[10:] {
		b.expectRefused("over the count", ref, engine.ErrBusy)
	}
	l.heal()
	for _, ref := range refs[:10] {
		b.outcome(ref)
	}
	// Once all proposals have their outcomes, the queue has room again, both in number and
	// in bytes.
	b.write(times(10, 20)...)
	l = b.leader()
	l.isolate()
	refs = l.send(100, 100, 100, 100, 90, 100, 5)
	for _, ref := range refs[5:] {
		b.expectRefused("over the byte limit, or after such a proposal", ref, engine.ErrBusy)
	}
	l.heal()
	for _, ref := range refs[:5] {
		b.outcome(ref)
	}
	b.write(times(5, 100)...)
}

// engineManyAtOnce: a batch as large as the queue keeps its order.
func engineManyAtOnce(b *engineGroup) {
	const n = 10_000
	l := b.leader()
	sizes := make([]int, n)
	for i := range sizes {
		sizes[i] = i % 40 // some are empty
	}
	var last engine.Position
	for i, ref := range l.send(sizes...) {
		o := b.outcome(ref)
		if o.Err != nil {
			b.t.Fatalf("proposal %d of %d: %v", i+1, n, o.Err)
		} else if o.Position <= last {
			b.t.Fatalf(mark.Unsafe+"proposal %d of %d: %+v after position %d", i+1, n, o, last)
		}
		last = o.Position
	}
	b.awaitCaughtUp(last)
}

// engineBigAndEmpty mixes the largest proposals with empty ones while a follower is down.
// The follower must fetch all of them later.
func engineBigAndEmpty(b *engineGroup) {
	f := b.follower()
	f.crash()
	for range 3 {
		b.write(1<<20, 0, 0, 1<<20, 1, 1<<20-1, 0, 1<<20)
	}
	f.start()
	b.awaitCaughtUp(b.write(0))
}

// engineReadIndex: many concurrent reads share quorum rounds.
func engineReadIndex(b *engineGroup) {
	// The links are so slow that a round for each read would take a minute.
	for _, n := range b.nodes {
		for _, o := range b.others(n) {
			n.faults.Delay(o.id, 10*time.Millisecond, 0) // too short to count as a failure
		}
	}
	p := b.write(10)
	l := b.leader()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	var wg sync.WaitGroup
	for range 3000 {
		wg.Go(guard(b.t, func() {
			if at, err := readIndex(ctx, l.e); err != nil || at < p {
				b.t.Errorf(mark.Unsafe+"read index %d, %v; %d was acknowledged before", at, err, p)
			}
		}))
	}
	wg.Wait()
	for _, n := range b.nodes {
		n.faults.Clear()
	}
}

// engineReadIndexRefused: reads are refused on replicas that cannot serve them.
func engineReadIndexRefused(b *engineGroup) {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	if _, err := readIndex(ctx, b.follower().e); !errors.Is(err, engine.ErrNotLeader) {
		b.t.Errorf("a read index of a follower: %v", err)
	}
	l := b.leader()
	l.isolate()
	short, end := context.WithTimeout(ctx, 20*time.Millisecond)
	defer end()
	_, err := readIndex(short, l.e)
	early := short.Err() == nil
	if !errors.Is(err, engine.ErrNoQuorum) && !errors.Is(err, engine.ErrNotLeader) {
		b.t.Errorf(mark.Unsafe+"a read index without a quorum: %v", err)
	}
	if early && errors.Is(err, engine.ErrNoQuorum) {
		b.t.Error("it failed with ErrNoQuorum before its context had ended")
	}
	// Even a read with a long timeout gets an error in the end.
	if _, err := readIndex(ctx, l.e); engine.HappenedOf(err) != engine.No {
		b.t.Errorf(mark.Unsafe+"a read index of a leader that is cut off: %v", err)
	}
}

// engineReadsSeeWrites: a read index is never below a write that was acknowledged before
// the read, even after leadership has moved.
func engineReadsSeeWrites(b *engineGroup) {
	for i := range 6 {
		p := b.write(10, 10)
		l := b.leader()
		if i%2 == 1 {
			b.depose(l)
			l = b.leader()
		}
		ctx, cancel := context.WithTimeout(context.Background(), within)
		at, err := readIndex(ctx, l.e)
		cancel()
		if errors.Is(err, engine.ErrNotLeader) {
			continue // leadership has moved again
		}
		if err != nil || at < p {
			b.t.Errorf(mark.Unsafe+"read index %d, %v; %d was acknowledged before", at, err, p)
		}
		b.until("the host has received everything up to the read index", func() bool { return l.host.at() >= at })
	}
}

// depose tries to move the leadership: by a transfer, or else by an election.
func (b *engineGroup) depose(l *member) {
	if b.s.Driver.Features.NoTransfer {
		l.isolate()
		b.leader(l)
		l.heal()
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	_ = l.e.Transfer(ctx, "")
}

// engineChanged: a watcher that reads Status after each signal of Changed ends up with
// the final status, however quickly leadership changes.
func engineChanged(b *engineGroup) {
	var mu sync.Mutex
	seen := map[engine.NodeID]engine.Status{}
	stop := make(chan struct{})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(stop)
	for _, n := range b.nodes {
		wg.Go(guard(b.t, func() {
			for {
				changed := n.e.Changed()
				s := n.e.Status()
				mu.Lock()
				seen[n.id] = s
				mu.Unlock()
				select {
				case <-changed:
				case <-stop:
					return
				}
			}
		}))
	}
	for range 5 {
		l := b.leader()
		l.isolate()
		b.leader(l)
		l.heal()
		b.sleep(300 * time.Millisecond)
	}
	b.addLearnerIfPossible()
	b.until("the watchers have the final status", func() bool {
		mu.Lock()
		defer mu.Unlock()
		for _, n := range b.nodes[:3] {
			s, was := n.e.Status(), seen[n.id]
			if was.Role != s.Role || was.Term != s.Term || was.Leader != s.Leader || was.Membership.ID != s.Membership.ID {
				return false
			}
			if s.Leader == "" || len(s.Membership.Members) != len(b.nodes) {
				return false
			}
		}
		return true
	})
}

// engineStatus checks the status of an idle group.
func engineStatus(b *engineGroup) {
	p := b.write(times(100, 10)...)
	b.awaitCaughtUp(p)
	b.sleep(5 * time.Second)
	l := b.leader()
	for _, r := range restrictions {
		if r.isDeclared(l.e.Features()) != r.isDeclared(b.s.Driver.Features) {
			b.t.Errorf("Engine.Features and Driver.Features differ in %s", r.field)
		}
	}
	for _, n := range b.live() {
		b.until(string(n.id)+" reports its position", func() bool {
			s := n.e.Status()
			return s.Commit >= p && s.Last >= p
		})
		s := n.e.Status()
		if s.Leader != l.id || s.Term == 0 || s.First > p || s.Snapshot != 0 || s.Err != nil || s.Warning != "" {
			b.t.Errorf("%s: %+v", n.id, s)
		}
		if !s.Membership.Committed || s.Membership.ID == 0 || s.Membership.Voters() != 3 || s.Membership.ID != l.e.Status().Membership.ID {
			b.t.Errorf("%s: membership %+v", n.id, s.Membership)
		}
		if n != l && s.LeaderContact.IsZero() {
			b.t.Errorf("%s has never heard from its leader", n.id)
		}
	}
	b.until("the leader knows the positions of the others", func() bool {
		s := l.e.Status()
		ok := len(s.Peers) == 2
		for _, peer := range s.Peers {
			ok = ok && peer.Match >= p && !peer.Contact.IsZero() && peer.Node != l.id
		}
		return ok
	})
}

// The cases for engines that implement engine.FollowerReader.

func (b *engineGroup) needFollowerReads() {
	if _, ok := b.nodes[0].e.(engine.FollowerReader); !ok {
		b.t.Skip("the engine does not implement engine.FollowerReader")
	}
}

// askLocally calls ReadIndexAtFollower, after a write with this position was acknowledged. The function
// that it returns waits for the answer and checks it. Its result is false if the read was refused.
func (n *member) askLocally(acked engine.Position) (await func() bool) {
	type answer struct {
		at  engine.Position
		err error
	}
	t, got := n.b.t, make(chan answer, 1)
	n.e.(engine.FollowerReader).ReadIndexAtFollower(func(at engine.Position, err error) { got <- answer{at, err} })
	return func() bool {
		t.Helper()
		var a answer
		select {
		case a = <-got:
		case <-time.After(within):
			t.Fatalf("%s: ReadIndexAtFollower gives no answer", n.id)
		}
		switch {
		case a.err == nil && a.at < acked:
			t.Errorf(mark.Unsafe+"%s: a stale read: its position is %d, and %d was acknowledged before", n.id, a.at, acked)
		case a.err == nil && n.e != nil:
			n.b.until("the host has received everything up to the read's position", func() bool { return n.host.at() >= a.at })
		case a.err != nil && !errors.Is(a.err, engine.ErrNotLeader) && (n.e != nil || !errors.Is(a.err, engine.ErrStopped)):
			t.Errorf("%s: ReadIndexAtFollower: %v", n.id, a.err)
		}
		return a.err == nil
	}
}

// engineFollowerReads: every member serves reads, a learner too, and they see all writes that were
// acknowledged before, also after leadership has moved.
func engineFollowerReads(b *engineGroup) {
	b.needFollowerReads()
	b.addLearnerIfPossible()
	for i := range 4 {
		for _, n := range b.nodes {
			b.until(string(n.id)+" serves a read", func() bool { return n.askLocally(b.write(10))() })
		}
		if i%2 == 1 {
			await := b.follower().askLocally(b.write(10))
			b.depose(b.leader())
			await()
		}
	}
}

// engineFollowerReadsCutOff: a follower that misses a write gives no earlier position. Its reads end,
// also if the engine is closed meanwhile.
func engineFollowerReadsCutOff(b *engineGroup) {
	b.needFollowerReads()
	f := b.follower()
	for _, cut := range []func(){f.hearsNothing, f.isolate} {
		b.until("the follower serves a read", func() bool { return f.askLocally(b.write(10))() })
		cut()
		f.askLocally(b.write(10))()
		f.heal()
	}
	b.until("the follower serves a read", func() bool { return f.askLocally(b.write(10))() })
	f.isolate()
	await := f.askLocally(0)
	f.closeCleanly()
	await()
	f.start()
	f.heal()
}

// engineFollowerReadsDeposed: a leader and one follower of five are cut off together. They still hear
// each other, but serve no read that misses a write of the next leader.
func engineFollowerReadsDeposed(b *engineGroup) {
	b.needFollowerReads()
	b.awaitCaughtUp(b.write(10))
	old, f := b.leader(), b.follower()
	for _, n := range []*member{old, f} {
		for _, o := range b.nodes {
			if o != old && o != f {
				n.faults.Cut(o.id, streamnet.BothWays)
				o.faults.Cut(n.id, streamnet.BothWays)
			}
		}
	}
	// The two cannot know whether the others have a new leader already, so any position may be stale.
	if f.askLocally(0)() {
		b.t.Errorf(mark.Unsafe+"%s serves a read without a quorum", f.id)
	}
	b.leader(old, f)
	p := b.write(10)
	f.askLocally(p)()
	old.askLocally(p)()
	old.heal()
	f.heal()
	b.until("the follower serves a read again", func() bool { return f.askLocally(p)() })
}
