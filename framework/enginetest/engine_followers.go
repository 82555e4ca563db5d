package enginetest

import (
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/streamnet"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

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
