package vsrengine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"path"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// receiving counts how often a replica writes to the file of a snapshot that it receives.
type receiving struct{ begun, pieces int } // safe to read when the snapshot has arrived

// count starts counting. After every written piece it calls the given function with the
// number of pieces so far.
func (r *receiving) count(n *node, each func(pieces int)) {
	n.fs.Hook(func(op memfs.Op) error {
		if inFile("received")(op) {
			if op.Kind == memfs.Write && op.Off == 0 {
				r.begun++
			}
			if op.Kind == memfs.Write {
				r.pieces++
				each(r.pieces)
			}
		}
		return nil
	})
}

func smallChunks(c *vsr.Config) { c.ChunkBytes = 32 }

// startLeftBehind starts the group, and stops one replica for so long that it will need a
// snapshot. Snapshots are sent in small pieces.
func (l *ledger) startLeftBehind() *node {
	l.T.Helper()
	l.tune = smallChunks
	l.Start()
	l.commit(20)
	return l.leaveBehind()
}

// TestSnapshotSentInPieces: a replica that was stopped gets a snapshot in pieces, and the
// entries after it.
func TestSnapshotSentInPieces(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		n := l.startLeftBehind()
		var got receiving
		got.count(n, func(int) {})
		l.restart(n)
		l.checkAgreement()
		if got.begun != 1 || got.pieces < 4 || len(n.Host.Installs()) != 1 {
			t.Errorf("%+v, installed at %v", got, n.Host.Installs())
		}
	})
}

func TestLeaderSeesHowFarASnapshotHasCome(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		n := l.startLeftBehind()
		transferred := func() (bytes int64) {
			for _, other := range l.Others(n) {
				for _, p := range other.E.Status().Peers {
					bytes += p.Transferred
				}
			}
			return bytes
		}
		new(receiving).count(n, func(pieces int) {
			if pieces == 4 {
				n.Cut()
			}
		})
		l.restart(n)
		l.Until("the leader reports the transfer", func() bool { return transferred() > 0 })
		n.Heal()
		l.checkAgreement()
		l.commit(1)
		l.Until("the transfer has ended", func() bool { return transferred() == 0 })
	})
}

// TestSnapshotTransferResumes: a transfer resumes after a short interruption of the
// network.
func TestSnapshotTransferResumes(t *testing.T) {
	for seed := range uint64(6 / race.Fewer) {
		withLedger(t, 3, seed, func(t *testing.T, l *ledger) {
			n := l.startLeftBehind()
			var got receiving
			var cut atomic.Bool
			got.count(n, func(pieces int) {
				if !cut.Load() && pieces == 2+int(seed%3) {
					cut.Store(true)
					n.Cut()
				}
			})
			l.restart(n)
			l.Until("the receiver is cut off", cut.Load)
			time.Sleep(time.Duration(l.rng.IntN(800)) * time.Millisecond)
			l.commit(2, l.Others(n)...)
			n.Heal()
			l.checkAgreement()
			if got.begun != 1 || len(n.Host.Installs()) != 1 {
				t.Errorf("%+v, installed at %v", got, n.Host.Installs())
			}
		})
	}
}

// TestSnapshotFromAnotherSender: if the sender fails, another replica sends its own,
// different snapshot.
func TestSnapshotFromAnotherSender(t *testing.T) {
	for seed := range uint64(6 / race.Fewer) {
		withLedger(t, 3, seed, func(t *testing.T, l *ledger) {
			n := l.startLeftBehind()
			a, b := l.Others(n)[0], l.Others(n)[1]
			l.commit(2, a, b)
			if seed%2 == 0 {
				a, b = b, a
			}
			l.Until("both senders have the same entries", func() bool { return a.E.Status().Commit == b.E.Status().Commit })
			l.mustSnapshot(a)
			var got receiving
			var cut atomic.Bool
			got.count(n, func(pieces int) {
				if pieces == 3 {
					cut.Store(true)
					a.Cut()
				}
			})
			l.restart(n)
			l.Until("a sender is cut off", cut.Load)
			l.commit(2, b, n)
			a.Heal()
			l.checkAgreement()
			if len(n.Host.Installs()) == 0 {
				t.Error("no snapshot was installed")
			}
		})
	}
}

// TestDamagedSnapshotIsNotSent: a damaged snapshot is never sent. The receiver gets
// another snapshot, older or newer.
func TestDamagedSnapshotIsNotSent(t *testing.T) {
	for _, corrupted := range []string{"newest of one", "newest of both", "all of one", "all of both"} {
		withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
			logs := l.captureLogs()
			n := l.startLeftBehind()
			senders := l.Others(n)
			if corrupted == "newest of one" || corrupted == "all of one" {
				senders = senders[:1]
			}
			for _, o := range senders {
				files := snapshotFiles(o)
				for i, file := range files {
					if i == len(files)-1 || corrupted == "all of one" || corrupted == "all of both" {
						l.corrupt(o.fs, snapshotRegions(file, o.fs.Bytes(file))[0])
					}
				}
			}
			l.restart(n)
			if corrupted == "all of both" {
				l.Until("a sender has noticed the damage", func() bool {
					return l.Others(n)[0].E.Status().Snapshot == 0 || l.Others(n)[1].E.Status().Snapshot == 0
				})
				for _, o := range l.Others(n) {
					l.mustSnapshot(o)
				}
			}
			l.checkAgreement()
			if len(n.Host.Installs()) == 0 {
				t.Error("no snapshot was installed")
			}
			reported := 0
			for _, o := range senders {
				reported += len(logs[o].damage())
			}
			if reported == 0 && len(senders) > 1 {
				t.Error("damage was not logged")
			}
			if t.Failed() {
				t.Fatal(corrupted)
			}
		})
	}
}

func snapshotFiles(n *node) (out []string) {
	names, _ := n.idleDisk().ReadDir("replica/snap")
	for _, name := range names {
		if path.Ext(name) == ".snap" {
			out = append(out, path.Join("replica/snap", name))
		}
	}
	return out
}

// TestSnapshotPayloadIsUnchanged: OpenSnapshot returns exactly the stored payload: on the
// replica that took the snapshot, after a restart of that replica, and on a replica that
// received the snapshot.
func TestSnapshotPayloadIsUnchanged(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.useSmallFiles()
		c.Start()
		n := c.Others(c.Leader())[0]
		n.Stop()
		rng := rand.New(rand.NewPCG(1, 1))
		var payload []byte
		var at engine.Position
		for _, size := range []int{1, pieceLen - 1, pieceLen, pieceLen + 1, 700 << 10} {
			var last engine.Position
			for range 6 {
				last = c.Leader(c.Others(n)...).Write("a")
			}
			payload = make([]byte, size)
			for i := range payload {
				payload[i] = byte(rng.Uint32())
			}
			for _, o := range c.Others(n) {
				o.Host.UntilThrough(last)
				at = o.Snapshot(string(payload))
				requireSnapshot(t, o, at, payload)
			}
		}
		n.Start()
		n.Host.UntilThrough(at)
		requireSnapshot(t, n, at, payload)
		if len(n.Host.Installs()) == 0 {
			t.Error("no snapshot was sent")
		}
		for _, o := range c.Nodes {
			o.Stop()
			o.Start()
			requireSnapshot(t, o, at, payload)
		}
	})
}

func requireSnapshot(t *testing.T, n *node, at engine.Position, payload []byte) {
	t.Helper()
	got, text, err := enginerig.ReadSnapshot(n.E)
	if err != nil || got != at || text != string(payload) {
		t.Fatalf("%s: %d bytes at %d, expected %d at %d; %v", n.ID, len(text), got, len(payload), at, err)
	}
}

// TestEntriesFromMemoryAndDisk: announced entries can be read again, whether they are in
// memory, on disk, or partly in each, and in answers of any size.
func TestEntriesFromMemoryAndDisk(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		l.Start()
		for _, n := range l.Nodes {
			n.E.applied.mu.Lock()
			n.E.applied.max = 100
			n.E.applied.mu.Unlock()
		}
		l.commit(60)
		l.checkAgreement()
		for _, n := range l.Nodes {
			n.E.applied.mu.Lock()
			warm, all := n.E.applied.warm, len(n.E.applied.items)
			n.E.applied.mu.Unlock()
			if warm == 0 || warm == all {
				t.Errorf("%s: the first %d of %d entries are only on disk, expected some but not all", n.ID, warm, all)
			}
			want := l.machineState(n)
			for _, size := range []int{1, 7, 50, 1 << 20} {
				for from := 1; from <= len(want); from += 9 {
					if got := readAll(t, n, engine.Position(from), size); !slices.Equal(got, want[from-1:]) {
						t.Fatalf("%s from %d in answers of %d bytes: %q", n.ID, from, size, got)
					}
				}
			}
		}
		first := l.mustSnapshot(l.Nodes[0])
		l.commit(20)
		l.mustSnapshot(l.Nodes[0])
		// The engine may trim its log some time after a snapshot.
		eventually.NoError(t, "the oldest entries are trimmed", func() error {
			_, _, err := l.Nodes[0].E.Entries(1, 100)
			var gone *engine.CompactedError
			if !errors.As(err, &gone) || gone.Oldest > first+1 {
				return fmt.Errorf("reading them returned %v", err)
			}
			return nil
		})
	})
}

func readAll(t *testing.T, n *node, from engine.Position, size int) (out []string) {
	t.Helper()
	for {
		entries, through, err := n.E.Entries(from, size)
		if err != nil {
			t.Fatal(err)
		}
		if len(entries) == 0 && through <= from {
			return out
		}
		for _, e := range entries {
			out = append(out, string(e.Data))
		}
		from = through + 1
	}
}

// TestLongReplay: a replica restarts with thousands of batches in its log. It announces all
// batches in order, while new batches arrive. In the second part some records are damaged.
func TestLongReplay(t *testing.T) {
	t.Parallel()
	const batches = 5000
	withLedger(t, 1, 1, func(t *testing.T, l *ledger) {
		l.Start()
		l.commit(1)
		n := l.Nodes[0]
		l.proposeAlternating(n, batches)
		n.Outcome(l.Ref)
		l.stop(n)
		n.Start()
		l.checkAgreement()
		if got := len(l.machineState(n)); got != batches+2 {
			t.Errorf("%d commands after the restart, expected %d", got, batches+2)
		}
	})
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		logs := l.captureLogs()
		l.Start()
		l.commit(1)
		lead := l.Leader()
		l.proposeAlternating(lead, 800)
		lead.Outcome(l.Ref)
		n := l.Others(lead)[0]
		l.checkAgreement()
		l.stop(n)
		if l.corruptOp(n, 300, "body")+l.corruptOp(n, 600, "header") != 2 {
			t.Fatal("no record was corrupted")
		}
		n.Start()
		l.proposeAlternating(l.Leader(), 100)
		l.checkAgreement()
		if lines := logs[n].damage(); len(lines) == 0 {
			t.Error("damage was not logged")
		}
		l.untilHealed(n)
	})
}

// proposeAlternating proposes commands of alternating kinds, so that each becomes a
// batch of its own.
func (l *ledger) proposeAlternating(n *node, count int) {
	batch := make([]engine.Proposal, 0, count)
	for i := range count {
		l.Ref++
		text := fmt.Sprintf("c%d", l.Ref)
		l.sent[l.Ref] = text
		kind := engine.KindCommand
		if i%2 == 1 {
			kind = engine.KindControl
		}
		batch = append(batch, engine.Proposal{Kind: kind, Data: []byte(text), Ref: l.Ref})
	}
	n.E.Propose(batch)
}

// TestSnapshotWriteFails: if writing the payload fails or does not end, there is no new
// snapshot, and the previous one stays.
func TestSnapshotWriteFails(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.Start()
		n := c.Nodes[0]
		c.Leader().Write(numbered("a", 10)...)
		at := n.Snapshot("good")
		c.Leader().Write(numbered("b", 10)...)
		for _, w := range []io.WriterTo{failing{}, endless{}} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if err := n.E.Snapshot(ctx, at+10, w); err == nil {
				t.Errorf("%T was stored", w)
			}
			cancel()
			requireSnapshot(t, n, at, []byte("good"))
		}
		if names, _ := n.idleDisk().ReadDir("replica/snap"); len(names) != 1 {
			t.Errorf("files left behind: %v", names)
		}
	})
}

type failing struct{}

func (failing) WriteTo(w io.Writer) (int64, error) {
	n, _ := w.Write([]byte("half"))
	return int64(n), errors.New("injected: the machine failed")
}

// endless writes until a write fails.
type endless struct{}

func (endless) WriteTo(w io.Writer) (n int64, err error) {
	for err == nil {
		var k int
		k, err = w.Write([]byte("more"))
		n += int64(k)
		time.Sleep(100 * time.Millisecond)
	}
	return n, err
}
