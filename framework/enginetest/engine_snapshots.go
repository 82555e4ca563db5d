package enginetest

import (
	"context"
	"errors"
	"io"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// engineSnapshots checks which snapshots are stored, ignored or refused.
func engineSnapshots(b *engineGroup) {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	for _, n := range b.live() {
		if _, _, err := n.e.OpenSnapshot(); !errors.Is(err, engine.ErrNoSnapshot) {
			b.t.Errorf("%s: without a snapshot: %v", n.id, err)
		}
		b.awaitCaughtUp(b.write(times(20, 100)...))
		first := n.snapshot(1000)
		b.awaitCaughtUp(b.write(times(20, 100)...))
		second := n.snapshot(3 << 20)
		// A snapshot at the same or an older position changes nothing.
		for _, at := range []engine.Position{second, first} {
			if err := n.e.Snapshot(ctx, at, state{at, 77}); err != nil {
				b.t.Errorf("%s: again at %d, with one at %d: %v", n.id, at, second, err)
			}
		}
		if at := n.checkSnapshot(); at != second || n.e.Status().Snapshot != second {
			b.t.Errorf("%s: the newest is at %d, its status says %d, want %d", n.id, at, n.e.Status().Snapshot, second)
		}
		future := n.host.at() + 1000
		if err := n.e.Snapshot(ctx, future, state{future, 10}); !errors.Is(err, engine.ErrInvalid) {
			b.t.Errorf("%s: a snapshot at a future position: %v", n.id, err)
		}
		if at := n.checkSnapshot(); at != second {
			b.t.Errorf("%s: the newest is at %d, want %d", n.id, at, second)
		}
	}
}

// failing is a payload that fails in the middle.
type failing struct{ err error }

func (f failing) WriteTo(w io.Writer) (int64, error) {
	n, _ := w.Write(make([]byte, 300_000))
	return int64(n), f.err
}

// engineSnapshotFails: if a payload fails or the context ends, the previous snapshot
// remains.
func engineSnapshotFails(b *engineGroup) {
	for _, before := range []bool{false, true} {
		for _, n := range b.live() {
			var want engine.Position
			if before {
				b.awaitCaughtUp(b.write(10))
				want = n.snapshot(1000)
			}
			b.awaitCaughtUp(b.write(10))
			at := n.host.at()
			broken := errors.New("the machine is gone")
			if err := n.e.Snapshot(context.Background(), at, failing{broken}); !errors.Is(err, broken) {
				b.t.Errorf("%s: a payload that fails: %v", n.id, err)
			}
			if err := n.e.Snapshot(canceled(), at, state{at, 1 << 20}); !errors.Is(err, context.Canceled) {
				b.t.Errorf("%s: a context that has ended: %v", n.id, err)
			}
			if got := n.checkSnapshot(); got != want || n.e.Status().Snapshot != want {
				b.t.Errorf("%s: there is a snapshot at %d, its status says %d, want %d", n.id, got, n.e.Status().Snapshot, want)
			}
			// The next snapshot must succeed.
			n.snapshot(1000)
		}
		if !before {
			for _, n := range b.live() {
				if n.checkSnapshot() == 0 {
					b.t.Errorf("%s: no snapshot after one that failed", n.id)
				}
			}
		}
	}
}

// engineSnapshotWhileRead: newer snapshots are stored while a snapshot is being read. The
// reader must get the bytes of its own snapshot or an error.
func engineSnapshotWhileRead(b *engineGroup) {
	n := b.leader()
	b.awaitCaughtUp(b.write(10))
	n.snapshot(4 << 20)
	at, r, err := n.e.OpenSnapshot()
	if err != nil {
		b.t.Fatal(err)
	}
	defer r.Close()
	head := make([]byte, 100_000)
	if _, err := io.ReadFull(r, head); err != nil {
		b.t.Fatal(err)
	}
	for range 3 {
		b.awaitCaughtUp(b.write(10))
		n.snapshot(2 << 20)
	}
	rest, err := io.ReadAll(r)
	whole, _ := io.ReadAll(state{at, 4 << 20}.reader())
	if err == nil && !slices.Equal(append(head, rest...), whole) {
		b.t.Error(mark.Unsafe + "a reader got the bytes of another snapshot")
	}
	n.checkSnapshot()
}

// engineInstall: a follower needs entries that the other replicas have removed from their logs. It
// must get the newest snapshot. Its engine must report the snapshot to the host, and then announce
// the entries after the snapshot. All this must also work for a new member.
func engineInstall(b *engineGroup) {
	f := b.follower()
	f.crash()
	b.compact(b.live()...)
	tail := b.write(times(5, 100)...)
	f.start()
	b.awaitCaughtUp(tail)
	b.expectInstalled(f, tail)
	installed := []*member{f}
	if n := b.addLearnerIfPossible(); n != nil {
		b.change(engine.Promote, n)
		b.awaitCaughtUp(b.write(10))
		b.expectInstalled(n, tail)
		installed = append(installed, n)
	}
	// The former follower and the new member can both lead.
	for _, x := range installed {
		b.until(string(x.id)+" leads", func() bool {
			ctx, cancel := context.WithTimeout(context.Background(), within)
			defer cancel()
			l := b.leader()
			return l == x || b.s.Driver.Features.NoTransfer || l.e.Transfer(ctx, x.id) == nil && b.leader() == x
		})
		b.awaitCaughtUp(b.write(times(10, 100)...))
		x.checkEntries()
	}
}

// expectInstalled checks that a replica has a snapshot that it received from another
// replica.
func (b *engineGroup) expectInstalled(n *member, below engine.Position) {
	b.t.Helper()
	at := n.checkSnapshot()
	got := n.host.installed()
	if at == 0 || at > below || len(got) == 0 || got[len(got)-1] != at {
		b.t.Errorf("%s: told of installs at %v, its snapshot is at %d\n%s", n.id, got, at, b.describe())
	}
	if s := n.e.Status(); s.Membership.ID == 0 || len(s.Membership.Members) < 3 {
		b.t.Errorf("%s: membership %+v", n.id, s.Membership)
	}
}
