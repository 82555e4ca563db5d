package journal_test

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// payloadOf returns n random bytes. Calls with the same n return the same bytes.
func payloadOf(n int) []byte {
	b := make([]byte, n)
	rng := rngOf(uint64(n))
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return b
}

func snapshotAt(op vsr.Op) vsr.Snapshot {
	c := &chain{op: op - 1, parent: 1, first: vsr.Position(op)}
	e := c.next(1, nil)
	return vsr.Snapshot{Header: e.Header, Next: e.Next(), Members: record(1).Members}
}

func (o *owner) takeSnapshot(op vsr.Op, payload []byte) vsr.Snapshot {
	o.t.Helper()
	return o.takeSnapshotWith(snapshotAt(op), payload)
}

func (o *owner) takeSnapshotWith(s vsr.Snapshot, payload []byte) vsr.Snapshot {
	o.t.Helper()
	w, err := o.j.NewSnapshot(s)
	if err != nil {
		o.t.Fatal(err)
	}
	for b := range slices.Chunk(payload, 10_000) {
		if _, err := w.Write(b); err != nil {
			o.t.Fatal(err)
		}
	}
	s, err = w.Commit()
	if err != nil {
		o.t.Fatal(err)
	}
	return s
}

// checkSnapshot checks that the snapshot has the given payload. It reads the payload as a whole
// and in chunks.
func (o *owner) checkSnapshot(s vsr.Snapshot, payload []byte) {
	o.t.Helper()
	got, r, err := o.j.OpenSnapshot(s.Header.Op)
	if err != nil {
		o.t.Fatal(err)
	}
	defer r.Close()
	if b, err := io.ReadAll(r); err != nil || !bytes.Equal(b, payload) || got.Sum != s.Sum || got.Size != uint64(len(payload)) || got.Header != s.Header {
		o.t.Fatalf("read %d bytes of %+v: %v", len(b), got, err)
	}
	for _, x := range [][2]int{{0, 100}, {60_000, 10_000}, {65_536, 65_536}, {len(payload) - 1, 10}, {1, 1 << 20}} {
		if x[0] < 0 || x[0] >= len(payload) {
			continue
		}
		b, err := o.j.ReadChunk(&s, uint64(x[0]), x[1])
		if err != nil || !bytes.Equal(b, payload[x[0]:min(len(payload), x[0]+x[1])]) {
			o.t.Fatalf("chunk at %d: %d bytes, %v", x[0], len(b), err)
		}
	}
	if _, err := o.j.ReadChunk(&s, s.Size, 1); !errors.Is(err, journal.ErrGone) {
		o.t.Errorf("reading after the end: %v", err)
	}
}

func TestSnapshots(t *testing.T) {
	o, fs := formatted(t)
	o.open()
	one, two, three := payloadOf(0), payloadOf(65_536), payloadOf(200_001)
	s1, s2, s3 := o.takeSnapshot(5, one), o.takeSnapshot(9, two), o.takeSnapshot(12, three)
	if w, err := o.j.NewSnapshot(snapshotAt(20)); err != nil {
		t.Fatal(err)
	} else {
		_, _ = w.Write(two)
		w.Abort()
		if _, err := w.Commit(); err == nil {
			t.Error("an aborted snapshot was committed")
		}
	}
	o.checkSnapshot(s1, one)
	o.checkSnapshot(s3, three)
	o.close()
	found := o.open()
	if n := len(found.State.Snapshots); n != 3 || found.State.Snapshots[0].Header != s1.Header || found.State.Snapshots[2].Sum != s3.Sum || found.State.SnapshotDamaged {
		t.Fatalf("found %+v", found.State.Snapshots)
	}
	o.store(vsr.Write{Kind: vsr.WriteTrim, Snapshot: &s2})
	if _, _, err := o.j.OpenSnapshot(5); !errors.Is(err, journal.ErrGone) {
		t.Errorf("a trimmed snapshot opens: %v", err)
	}
	o.checkSnapshot(s2, two)
	again := o.takeSnapshot(12, two) // replaces the earlier snapshot at this op
	o.checkSnapshot(again, two)
	if _, err := o.j.ReadChunk(&s3, 0, 10); !errors.Is(err, journal.ErrGone) {
		t.Errorf("reading from a replaced snapshot: %v", err)
	}
	o.close()
	names, _ := fs.ReadDir("r/snap")
	if !slices.Equal(names, []string{"0000000000000009.snap", "000000000000000c.snap"}) {
		t.Errorf("the files that are left: %v", names)
	}
}

// receive returns the writes of a replica that receives a snapshot in chunks of this
// size.
func receive(s *vsr.Snapshot, payload []byte, size int) (ws []vsr.Write) {
	for off := 0; off < len(payload); off += size {
		ws = append(ws, vsr.Write{Kind: vsr.WriteChunk, Op: s.Header.Op, Offset: uint64(off), Data: payload[off:min(off+size, len(payload))], Snapshot: s})
	}
	return append(ws, vsr.Write{Kind: vsr.WriteSeal, Snapshot: s})
}

func snapshotOf(op vsr.Op, payload []byte) *vsr.Snapshot {
	s := snapshotAt(op)
	s.Size, s.Sum = uint64(len(payload)), vsr.BodySum(payload)
	return &s
}

func TestReceivedSnapshot(t *testing.T) {
	o, fs := formatted(t)
	o.open()
	payload := payloadOf(20 << 20) // larger than the limit of unsynced bytes
	s := snapshotOf(5, payload)
	ws := receive(s, payload, 256<<10)
	c := newChain()
	o.store(ws[:3]...) // an abandoned transfer
	o.store(c.run(1, 100)...)
	o.store(ws...)
	o.checkSnapshot(*s, payload)
	empty := snapshotOf(6, nil)
	o.store(receive(empty, nil, 1)...)
	o.checkSnapshot(*empty, nil)
	if len(o.badSeals) != 0 {
		t.Errorf("seals failed: %v", o.badSeals)
	}
	bad := *snapshotOf(7, payload[:5000])
	bad.Sum++
	short := snapshotOf(8, payload[:5000])
	short.Size++
	for _, x := range [][]vsr.Write{
		receive(&bad, payload[:5000], 1000),
		receive(short, payload[:5000], 1000),
		slices.Delete(receive(snapshotOf(9, payload[:5000]), payload[:5000], 1000), 2, 3),
		{{Kind: vsr.WriteSeal, Snapshot: snapshotOf(10, payload[:10])}},
	} {
		o.store(x...)
		if n := len(o.badSeals); n == 0 || o.badSeals[n-1] != o.durable {
			t.Errorf("an invalid snapshot was sealed: %v, %d", o.badSeals, o.durable)
		}
		if _, _, err := o.j.OpenSnapshot(x[len(x)-1].Snapshot.Header.Op); !errors.Is(err, journal.ErrGone) {
			t.Errorf("an invalid snapshot can be opened: %v", err)
		}
	}
	fs.Fail(memfs.Write, "snap", syscall.ENOSPC)
	o.store(receive(snapshotOf(11, payload[:5000]), payload[:5000], 1000)...)
	if len(o.badSeals) != 5 || o.failed != nil {
		t.Errorf("no room for a chunk: %d seals failed, %v", len(o.badSeals), o.failed)
	}
	o.store(receive(snapshotOf(11, payload[:5000]), payload[:5000], 1000)...)
	o.checkSnapshot(*snapshotOf(11, payload[:5000]), payload[:5000])
	o.append(ws[:40]...)
	o.close()
	names, _ := fs.ReadDir("r/snap")
	if len(names) != 3 {
		t.Errorf("the files that are left: %v", names)
	}
}

// TestSnapshotsInPowerCuts: a snapshot that was committed, or received completely, is
// intact after a power cut. Any other snapshot is intact or missing.
func TestSnapshotsInPowerCuts(t *testing.T) {
	rng := rngOf(8)
	there := 0
	for i := range 150 / fewer {
		o, fs := formatted(t)
		o.open()
		var left *memfs.FS
		after, done := rng.IntN(40), false
		if i == 0 {
			after = 0 // in the first run, the power cut comes when everything is durable
		}
		doneThen := false
		cuts := rand.New(rand.NewPCG(rng.Uint64(), 2)) // not rng, because the hook runs in other goroutines
		fs.Hook(func(memfs.Op) error {
			o.mu.Lock()
			defer o.mu.Unlock()
			if after--; after == 0 && left == nil {
				left, doneThen = fs.Crash(cuts), done
			}
			return nil
		})
		old, payload := payloadOf(3000), payloadOf(150_000)
		o.takeSnapshot(3, old)
		s := snapshotOf(5, payload)
		if rng.IntN(2) == 0 {
			*s = o.takeSnapshot(5, payload)
		} else {
			o.store(receive(s, payload, 30_000)...)
		}
		o.mu.Lock()
		done = true
		o.mu.Unlock()
		o.store(newChain().run(3, 100)...)
		o.mu.Lock() // the journal's goroutines call the hook until it is closed
		if left == nil {
			left, doneThen = fs.Crash(cuts), true
		}
		o.mu.Unlock()
		o.close()
		o = o.onDisk(left)
		found := o.open()
		if found.State.SnapshotDamaged {
			t.Error("a power cut is reported as damage")
		}
		n := len(found.State.Snapshots)
		if n > 0 && found.State.Snapshots[n-1].Header.Op == 5 {
			there++
			o.checkSnapshot(*s, payload)
		} else if doneThen {
			t.Errorf("the snapshot was durable; found %+v", found.State.Snapshots)
		}
		o.close()
	}
	if there == 0 {
		t.Error("the snapshot never survived")
	}
}

// TestDamagedSnapshot: a damaged snapshot is reported when it is opened or read, until a
// newer snapshot replaces it.
func TestDamagedSnapshot(t *testing.T) {
	o, fs := formatted(t)
	o.open()
	payload := payloadOf(150_000)
	s := o.takeSnapshot(5, payload)
	fs.Flip("r/snap/0000000000000005.snap", 70_000, 1)
	if b, err := o.j.ReadChunk(&s, 0, 60_000); err != nil || !bytes.Equal(b, payload[:60_000]) {
		t.Errorf("reading an intact piece: %v", err)
	}
	if _, err := o.j.ReadChunk(&s, 0, 70_000); !errors.Is(err, journal.ErrDamaged) {
		t.Errorf("reading a damaged piece: %v", err)
	}
	if _, _, err := o.j.OpenSnapshot(5); !errors.Is(err, journal.ErrDamaged) {
		t.Errorf("a snapshot that is known to be damaged was opened: %v", err)
	}
	o.close()
	for range 2 {
		found := o.open()
		if !found.State.SnapshotDamaged || len(found.State.Snapshots) != 0 {
			t.Errorf("found %+v", found.State)
		}
		o.close()
	}
	o.open()
	o.takeSnapshot(5, payload)
	o.checkSnapshot(s, payload)
	o.close()
	if found := o.open(); found.State.SnapshotDamaged || len(found.State.Snapshots) != 1 {
		t.Errorf("found %+v", found.State)
	}
	o.close()
}

// TestScrub: the scrubber finds damage in data that nobody reads, and reports it once.
func TestScrub(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := formatted(t)
		o.conf.ScrubBytes = 0
		o.open()
		c := newChain()
		ws := c.run(40, 1500)
		o.store(ws...)
		s := o.takeSnapshot(5, payloadOf(150_000))
		time.Sleep(15 * time.Minute)
		synctest.Wait()
		if len(o.damaged)+len(o.lostSnaps) != 0 {
			t.Errorf("found damage in intact files: %v, %v", o.damaged, o.lostSnaps)
		}
		w := (&writtenLog{o: o, fs: fs}).locate()
		w.flip(2, inBody)
		w.flip(3, inPrefix)
		w.fs.Unreadable(seg0, w.at[5], 1)
		fs.Flip("r/snap/0000000000000005.snap", 1000, 4)
		time.Sleep(25 * time.Minute)
		synctest.Wait()
		if !slices.Equal(o.damaged, []vsr.Op{3, 4, 6}) || !slices.Equal(o.lostSnaps, []vsr.Op{5}) {
			t.Errorf("found %v, %v", o.damaged, o.lostSnaps)
		}
		if _, err := o.j.ReadChunk(&s, 100_000, 10); !errors.Is(err, journal.ErrDamaged) {
			t.Errorf("reading from a damaged snapshot: %v", err)
		}
		time.Sleep(time.Hour)
		synctest.Wait()
		if len(o.damaged) != 3 || len(o.lostSnaps) != 1 {
			t.Errorf("damage was reported again: %v, %v", o.damaged, o.lostSnaps)
		}
		o.close()
	})
}
