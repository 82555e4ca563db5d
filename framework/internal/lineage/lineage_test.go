package lineage

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestAPastHasItsOwnMarksAndNoneOfACopy(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var p Past
	var marks []Mark
	for start := uint64(1); start <= 3*startsMax; start++ {
		for range 1 + r.IntN(3) {
			image := p
			p = p.next(start)
			marks = append(marks, p.Newest())
			if clone := image.next(start + 1000); image.Has(p.Newest()) || clone.Has(p.Newest()) || p.Has(clone.Newest()) {
				t.Fatalf("%v is not told from its image, or from %v", p, clone)
			}
			for _, m := range marks {
				if !p.Has(m) {
					t.Fatalf("%v lacks its own %v", p, m)
				}
			}
		}
	}
	full := stamp{start: 1, began: -2, standing: refused, yours: Mark{3, 4}, past: p}
	b := full.encode()
	if got, err := decodeStamp(b); err != nil || !reflect.DeepEqual(got, full) || len(b) > 576 {
		t.Errorf("a stamp of %d bytes is read as %v (%v)", len(b), got, err)
	}
}

func TestAnImageCanBeAcceptedTwice(t *testing.T) {
	image, now := Record{Past: Past{}.next(1)}, time.Now()
	first := image.Accepted(now).Past.next(2)
	if second := image.Accepted(now.Add(time.Minute)).Past; !second.Has(first.Newest()) || first.Has(second.Newest()) {
		t.Errorf("%v does not take the place of %v", second, first)
	}
	image.Refusal = &Refusal{Count: first.Newest().Count - 1000} // from a witness that is behind
	if second := image.Accepted(time.Unix(0, 0)).Past; !second.Has(first.Newest()) {
		t.Errorf("with a wrong clock, %v does not take the place of %v", second, first)
	}
}

func TestReplicasOfACopyOpenOneByOne(t *testing.T) {
	old, replaced, unknown, later := engine.UUID{1}, engine.UUID{2}, engine.UUID{3}, engine.UUID{4}
	r, now := Record{Past: Past{}.next(1), Refusal: &Refusal{Count: 9}}, time.Now()
	expect := func(when string, refused bool, open ...engine.UUID) {
		t.Helper()
		var got []engine.UUID
		for _, group := range []engine.UUID{old, replaced, unknown, later} {
			if r.mayOpen(group) {
				got = append(got, group)
			}
		}
		if !reflect.DeepEqual(got, open) || r.isRefused() != refused || r.Past.Has(Mark{7, 9}) == refused {
			t.Errorf("%s: %v may open, with %+v and %+v", when, got, r.Past, r.Refusal)
		}
	}
	found := r
	r = r.settled(Places{Groups: []engine.UUID{old, unknown}}, now)
	expect("nobody has chosen it", true)
	r = r.settled(Places{Groups: []engine.UUID{old, unknown}, Replacing: true}, now)
	expect("one is replaced", false, replaced, later)
	r = r.settled(Places{Groups: []engine.UUID{replaced, unknown, later}}, now)
	expect("one has moved away", false, old, replaced, later)
	if r = r.settled(Places{Groups: []engine.UUID{replaced, later}}, now); r.Refusal != nil {
		t.Errorf("no replica is closed, and the refusal stays: %+v", r.Refusal)
	}

	r = found.Recovered(old, now)
	expect("one is recovered", false, old)
	r = r.settled(Places{Groups: []engine.UUID{old, unknown}}, now)
	expect("the catalogue is back", false, old, replaced, later)
	r = found
	expect("the first record", true)
	r = r.settled(Places{}, now)
	expect("all have moved away", false, old, replaced, unknown, later)
}

func FuzzStamp(f *testing.F) {
	f.Add(stamp{past: Past{}.next(1)}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, err := decodeStamp(b); err == nil && len(b) > 0 && len(s.encode()) != len(b) {
			t.Errorf("%x is read as %v", b, s)
		}
	})
}

// process is a keeper whose disk is in memory.
type process struct {
	*Keeper
	id       engine.NodeID
	progress atomic.Uint64
	diskFull atomic.Bool
	ended    atomic.Bool
	stop     func()

	mu     sync.Mutex
	disk   Record
	writes int
	peers  []*process
}

func startProcess(t *testing.T, id engine.NodeID, disk Record) *process {
	p := &process{id: id, disk: disk}
	p.Keeper = New(Config{
		Tick: time.Second, Now: time.Now, Log: slog.New(slog.DiscardHandler), Progress: p.progress.Load, Save: p.write,
		Active: func() bool { return true }, Gone: func(engine.NodeID) bool { return false }, NameOf: func(id engine.NodeID) string { return string(id) },
		Disconnect: func() {}, End: func(error) { p.ended.Store(true) },
		Witnesses: func() (ids []engine.NodeID) {
			for _, peer := range p.reaches() {
				ids = append(ids, peer.id)
			}
			return ids
		},
		Tell: func(_ context.Context, to engine.NodeID, stamp []byte) ([]byte, error) {
			for _, peer := range p.reaches() {
				if peer.id == to {
					_ = peer.Check(id, stamp)
					return peer.Show(id), nil
				}
			}
			return nil, errors.New("away")
		},
	})
	if err := p.Open(disk); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { p.Run(ctx) })
	p.stop = func() { cancel(); running.Wait() }
	t.Cleanup(p.stop)
	return p
}

func (p *process) write(r Record) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.diskFull.Load() {
		return errors.New("full")
	}
	p.disk = r
	p.writes++
	return nil
}

func (p *process) image() (_ Record, writes int) {
	synctest.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.disk, p.writes
}

func (p *process) reaches() []*process {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.peers
}

// work lets the replicas go on for some seconds, in which the process reaches only the given ones.
func (p *process) work(seconds int, peers ...*process) {
	p.mu.Lock()
	p.peers = peers
	p.mu.Unlock()
	for range seconds {
		p.progress.Add(1)
		time.Sleep(time.Second)
		synctest.Wait()
	}
}

func (p *process) isRefused() bool {
	_, err := p.MayOpen(engine.UUID{1})
	return err != nil
}

// meet is a handshake, with the verdicts of the caller and of the other side.
func meet(a, b *process) (error, error) {
	ofB := b.Check(a.id, a.Show(b.id))
	return a.Check(b.id, b.Show(a.id)), ofB
}

func TestAnImageIsRefusedAndTheOriginalIsNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startProcess(t, "a", Record{}), startProcess(t, "b", Record{})
		a.work(3, b)
		image, _ := a.image()
		a.work(1, b)
		a.stop()
		latest, _ := a.image()
		b.stop()
		witness, _ := b.image()
		b = startProcess(t, "b", witness)

		if err := b.Check("a", nil); err == nil {
			t.Error("an image with an earlier release passes")
		}
		old := startProcess(t, "a", image)
		old.work(100) // however long it runs alone
		closing, _ := old.MayOpen(engine.UUID{1})
		if own, others := meet(old, b); own == nil || others == nil || !old.isRefused() {
			t.Fatalf("the image says %v, and the witness %v", own, others)
		}
		<-closing
		noted, _ := old.image()
		again := startProcess(t, "a", noted)
		if own, others := meet(again, startProcess(t, "c", Record{})); own == nil || others == nil || !again.isRefused() {
			t.Errorf("after a restart, and with a node that knows nothing, the image says %v, and that node %v", own, others)
		}
		if own, others := meet(startProcess(t, "a", latest), b); own != nil || others != nil {
			t.Errorf("the original says %v, and the witness %v", own, others)
		}
	})
}

func TestNobodyHearsOfAMarkThatIsNotStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startProcess(t, "a", Record{}), startProcess(t, "b", Record{})
		a.work(3, b)
		a.diskFull.Store(true)
		a.work(3, b)
		if time.Sleep(unsavedPatience); a.Status().Unsaved != "full" {
			t.Errorf("the status is %+v", a.Status())
		}
		afterCrash, _ := a.image()
		if own, others := meet(startProcess(t, "a", afterCrash), b); own != nil || others != nil {
			t.Errorf("the node says %v, and the witness %v", own, others)
		}
	})
}

func TestAStampThatIsOvertakenPasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startProcess(t, "a", Record{}), startProcess(t, "b", Record{})
		slow := a.Show("b")
		a.work(3, b)
		if err := b.Check("a", slow); err != nil {
			t.Error(err)
		}
	})
}

func TestIdleNodesWriteSeldomAndLoneOnesNever(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startProcess(t, "a", Record{}), startProcess(t, "b", Record{})
		a.work(2 * idleTicks)
		if _, writes := a.image(); writes > 0 {
			t.Errorf("a lone node has written %d times", writes)
		}
		a.work(3, b)
		before, _ := a.image()
		time.Sleep(6 * idleTicks * time.Second)
		if after, _ := a.image(); after.Past.Newest().Count != before.Past.Newest().Count+6 {
			t.Errorf("an idle node has gone from %v to %v", before.Past, after.Past)
		}
	})
}

func TestAStrayNodeOfAClonedClusterClosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		goOn := func(a, b *process) {
			a.work(3, b)
			b.work(3, a)
		}
		a, b := startProcess(t, "a", Record{}), startProcess(t, "b", Record{})
		goOn(a, b)
		imageA, _ := a.image()
		imageB, _ := b.image()
		stray := startProcess(t, "b", imageB)
		goOn(startProcess(t, "a", imageA), stray)
		time.Sleep(idleTicks * time.Second) // the real cluster takes no command
		b.CheckTwin("there", stray.ShowTwin())
		stray.CheckTwin("here", b.ShowTwin())
		if b.isRefused() || stray.isRefused() || len(b.Status().Conflicts) != 1 {
			t.Errorf("the real node has %+v, and its double %+v", b.Status(), stray.Status())
		}
		if own, others := meet(stray, a); own == nil || others == nil || a.isRefused() || len(a.Status().Conflicts) != 1 {
			t.Errorf("the stray node says %v, and the real one %v, with %+v", own, others, a.Status())
		}
		time.Sleep(conflictFor + time.Second)
		if s := a.Status(); s != nil {
			t.Errorf("the conflict stays: %+v", s)
		}
	})
}

func TestOfTwoTwinsOneEnds(t *testing.T) {
	for name, x := range map[string]struct {
		before, during func(original, clone, witness, stranger *process)
		cloneEnds      bool
	}{
		"the later start":           {cloneEnds: true},
		"the one that lacks a mark": {before: func(_, clone, witness, _ *process) { clone.work(2, witness) }},
		"the one that is refused": {before: func(original, clone, witness, stranger *process) {
			original.work(2, witness)
			original.work(0)
			clone.work(9, stranger)
			_, _ = meet(clone, witness)
		}, cloneEnds: true},
		"one goes on between their calls": {during: func(_, clone, witness, _ *process) { clone.work(2, witness) }},
		"one has marked after a pause": {before: func(original, clone, witness, _ *process) {
			clone.work(2, witness)
			original.work(2)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				original, witness := startProcess(t, "a", Record{}), startProcess(t, "b", Record{})
				original.work(3, witness)
				original.work(0)
				time.Sleep(2 * time.Second)
				image, _ := original.image()
				clone, stranger := startProcess(t, "a", image), startProcess(t, "c", Record{})
				if x.before != nil {
					x.before(original, clone, witness, stranger)
				}
				fromOriginal, fromClone := original.ShowTwin(), clone.ShowTwin()
				original.CheckTwin("itself", fromOriginal)
				if x.during != nil {
					x.during(original, clone, witness, stranger)
				}
				original.CheckTwin("there", clone.ShowTwin())
				clone.CheckTwin("here", original.ShowTwin())
				original.CheckTwin("there", fromClone) // these have been on their way
				clone.CheckTwin("here", fromOriginal)

				loser, winner := original, clone
				if x.cloneEnds {
					loser, winner = clone, original
				}
				noted, _ := loser.image()
				if !loser.ended.Load() || winner.ended.Load() || noted.CheckStart() == nil || len(winner.Status().Conflicts) == 0 {
					t.Errorf("the original has ended: %v; the clone: %v; the loser has %+v", original.ended.Load(), clone.ended.Load(), noted.Refusal)
				}
			})
		})
	}
}

func TestTheOriginalOutlivesOneCloneAfterAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		original, witness := startProcess(t, "a", Record{}), startProcess(t, "b", Record{})
		for round := range 3 {
			original.work(2, witness)
			image, _ := original.image()
			original.work(2, witness)
			clone := startProcess(t, "a", image)
			original.CheckTwin("there", clone.ShowTwin())
			clone.CheckTwin("here", original.ShowTwin())
			if synctest.Wait(); original.ended.Load() || !clone.ended.Load() {
				t.Fatalf("in round %d, the original has %+v, and the clone %+v", round, original.Status(), clone.Status())
			}
		}
	})
}
