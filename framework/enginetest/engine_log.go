package enginetest

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// engineEntries checks the edge cases of Entries.
func engineEntries(b *engineGroup) {
	l := b.leader()
	rng := rand.New(rand.NewPCG(1, 1))
	for range 20 {
		batch := make([]engine.Proposal, 1+rng.IntN(30))
		for i := range batch {
			batch[i] = b.record.proposal(engine.Kind(1+rng.IntN(2)), rng.IntN(200))
		}
		l.host.propose(l.e, batch)
		for i := range batch {
			if o := b.outcome(batch[i].Ref); o.Err != nil {
				b.t.Fatal(o.Err)
			}
		}
	}
	end := b.write(10)
	b.awaitCaughtUp(end)
	for _, n := range b.live() {
		n.checkEntries()
		all := b.record.between(1, end)
		for i := 0; i < len(all); i += 7 {
			n.entriesFrom(all[i])
		}
		_, last, _ := n.e.Entries(end, 1<<20) // the log may continue after "end" with the engine's own entries
		for _, beyond := range []engine.Position{last + 1, last + 1000} {
			if entries, through, err := n.e.Entries(beyond, 1<<20); err != nil || len(entries) > 0 || through >= beyond {
				b.t.Errorf("%s: entries from %d, where there are none: %d through %d, %v", n.id, beyond, len(entries), through, err)
			}
		}
	}
}

// entriesFrom calls Entries with a position that has an entry, and with several limits.
func (n *member) entriesFrom(from engine.Position) {
	for _, maxBytes := range []int{0, 1, 100, 1 << 20} {
		entries, through, err := n.e.Entries(from, maxBytes)
		if err != nil || len(entries) == 0 || entries[0].Position != from {
			n.b.t.Errorf("%s: entries of %d bytes from %d: %d through %d, %v", n.id, maxBytes, from, len(entries), through, err)
		}
		n.takeEntries(from, through, entries, nil)
	}
}

// engineEntriesBounded: the result has about as many bytes as requested.
func engineEntriesBounded(b *engineGroup) {
	const size, count = 256 << 10, 40
	for range count / 4 {
		b.write(times(4, size)...)
	}
	end := b.write(10)
	b.awaitCaughtUp(end)
	for _, n := range b.live() {
		entries, _, err := n.e.Entries(1, size)
		if err != nil || len(entries) == 0 {
			b.t.Fatalf("%s: %d entries, %v", n.id, len(entries), err)
		}
		if len(entries) > count/2 {
			b.t.Errorf("%s: asked for %d bytes, given %d entries of %d", n.id, size, len(entries), size)
		}
	}
}

// engineCompacted: reading discarded entries returns an error. The error has the oldest
// position that is still in the log. Entries above the newest snapshot are never discarded.
func engineCompacted(b *engineGroup) {
	b.compact(b.live()...)
	b.awaitCaughtUp(b.write(times(20, 50)...))
	for _, n := range b.live() {
		s := n.e.Status()
		for _, from := range []engine.Position{1, s.First / 2, s.First - 1} {
			var gone *engine.CompactedError
			if _, _, err := n.e.Entries(from, 1<<20); !errors.As(err, &gone) || gone.Oldest != s.First {
				b.t.Errorf("%s: entries from %d, the log begins at %d: %v", n.id, from, s.First, err)
			}
		}
		if s.First > s.Snapshot+1 {
			b.t.Errorf("%s: the snapshot is at %d, but the log begins at %d", n.id, s.Snapshot, s.First)
		}
		n.checkEntries()
	}
}

// compact writes commands and takes snapshots until the given replicas have discarded the
// beginning of their logs, well beyond the present end. After a switch of engines, a log does not begin at 1.
func (b *engineGroup) compact(ns ...*member) {
	b.t.Helper()
	end := b.leader().e.Status().Last
	for range 100 {
		p := b.write(times(1000, 100)...)
		least := ^engine.Position(0)
		for _, n := range ns {
			b.until(string(n.id)+" has received it", func() bool { return n.host.at() >= p })
			n.snapshot(1000)
			least = min(least, n.e.Status().First)
		}
		if least > end+500 {
			return
		}
	}
	b.t.Fatalf("the log does not get shorter\n%s", b.describe())
}

// engineOutcomes: all replicas get proposals while leaders are cut off, transfer
// leadership, crash and restart. Each proposal must get exactly one outcome, which must
// be correct.
func engineOutcomes(b *engineGroup) {
	b.record.wantBoth = true
	rng := rand.New(rand.NewPCG(5, 6))
	for range 40 {
		for _, n := range b.live() {
			n.send(times(20, 50)...) // in flight during the disturbance
		}
		b.disturb(rng)
		for range 15 {
			live := b.live()
			live[rng.IntN(len(live))].send(times(1+rng.IntN(30), 8+rng.IntN(100))...)
			time.Sleep(time.Duration(rng.IntN(20)) * time.Millisecond)
		}
	}
	for _, n := range b.nodes {
		n.heal()
		if n.e == nil {
			n.start()
		}
	}
}

// disturb causes a random event that may end a leadership.
func (b *engineGroup) disturb(rng *rand.Rand) {
	live := b.live()
	n := live[rng.IntN(len(live))]
	switch rng.IntN(8) {
	case 0, 1:
		n.isolate()
	case 7:
		// The leader can send but not receive. So it cannot know the outcome of its
		// proposals, but other replicas may commit them.
		for _, n := range live {
			if n.e.Status().Role == engine.RoleLeader {
				n.hearsNothing()
				n.send(times(20, 50)...)
			}
		}
		b.sleep(1500 * time.Millisecond)
	case 2:
		for _, n := range b.nodes {
			n.heal()
		}
	case 3:
		if b.s.Driver.Features.NoTransfer {
			return
		}
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		_ = n.e.Transfer(ctx, "") // the transfer may fail: this case checks only the outcomes of proposals
	case 4:
		if len(live) == len(b.nodes) && b.canStop(n) {
			n.crash()
		}
	case 5:
		if len(live) == len(b.nodes) && b.canStop(n) {
			n.closeCleanly()
		}
	default:
		for _, n := range b.nodes {
			if n.e == nil {
				n.start()
			}
		}
		b.sleep(time.Duration(rng.IntN(3000)) * time.Millisecond)
	}
}
