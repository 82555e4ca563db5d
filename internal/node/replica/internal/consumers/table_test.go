package consumers

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// group is a table with its moment.
type group struct {
	Table
	t   testing.TB
	now Moment
}

func (g *group) try(c service.ConsumerChange) error {
	if err := g.CheckEvent(&c); err != nil {
		return err
	}
	d := codec.Decoder{Rest: (&Change{ConsumerChange: c}).Encode()[1:]}
	return g.Apply(new(ReadChange(&d)), g.now)
}

func (g *group) do(op service.ConsumerOp, name string, event service.EventID) {
	g.t.Helper()
	if err := g.try(service.ConsumerChange{Op: op, Consumer: name, Topic: name, Prefix: true, Event: event}); err != nil {
		g.t.Fatal(err)
	}
}

func (g *group) emit(topic string, data []byte) service.EventID {
	g.now.Time++
	g.Add(nil, g.now, new(fsm.Event(topic, data)))
	return g.last
}

func loaded(t testing.TB, pieces [][]byte) (table Table) {
	if err := table.Load(pieces); err != nil {
		t.Fatal(err)
	}
	return table
}

func next(table *Table, f service.Fetch) ([]service.DeliveredEvent, error) {
	c, err := table.Find(f.Consumer)
	if err != nil {
		return nil, err
	}
	return c.Next(&f)
}

func isSame(a, b service.DeliveredEvent) bool {
	return a.ID == b.ID && a.Topic == b.Topic && bytes.Equal(a.Data, b.Data)
}

func expectBacklog(t *testing.T, table *Table, name string, want []service.DeliveredEvent) {
	t.Helper()
	for f := (service.Fetch{Consumer: name, MaxBytes: 50_000}); ; {
		got, err := next(table, f)
		if err != nil || !slices.EqualFunc(got, want[:min(len(want), max(len(got), 1))], isSame) {
			t.Fatalf("%s: %d wrong events of %d, %v", name, len(got), len(want), err)
		}
		if len(got) == 0 {
			return
		}
		f.After, want = got[len(got)-1].ID, want[len(got):]
	}
}

func TestTableAgainstAModel(t *testing.T) {
	g, random := &group{t: t}, rand.New(rand.NewPCG(1, 2))
	model := map[string][]service.DeliveredEvent{}
	var newest string
	checkOldView := func() {}
	for step := range 6000 {
		name := []string{"a", "ab", "b"}[random.IntN(3)]
		backlog, exists := model[name]
		switch n := random.IntN(200); {
		case !exists:
			g.do(service.ConsumerCreate, name, service.EventID{})
			model[name] = nil
		case n == 0:
			g.do(service.ConsumerDelete, name, service.EventID{})
			delete(model, name)
		case n < 4:
			digest := g.AppendDigest(nil)
			g.Table = loaded(t, g.Capture())
			if !bytes.Equal(digest, g.AppendDigest(nil)) {
				t.Fatal("a snapshot changes the digest")
			}
		case n < 12:
			checkOldView()
			view := g.View()
			checkOldView = func() { expectBacklog(t, view, name, backlog) }
		case n < 20 && len(backlog) > 0:
			i := random.IntN(len(backlog))
			g.do(service.ConsumerAck, name, backlog[i].ID)
			g.do(service.ConsumerAck, name, backlog[i/2].ID) // a late repeat
			model[name] = backlog[i+1:]
		default:
			g.now.Number += uint64(n % 2)
			e := service.DeliveredEvent{Topic: name + "/x", Data: bytes.Repeat([]byte{byte(step)}, random.IntN(2<<random.IntN(17)))}
			e.ID = g.emit(e.Topic, e.Data)
			if parsed, err := service.ParseEventID(e.ID.String()); err != nil || parsed != e.ID || e.ID.String() <= newest {
				t.Fatalf("%s after %s: %v", e.ID, newest, err)
			}
			newest = e.ID.String()
			for prefix := range model {
				if strings.HasPrefix(e.Topic, prefix) {
					model[prefix] = append(model[prefix], e)
				}
			}
		}
		if err := g.Verify(); err != nil {
			t.Fatal(err)
		}
	}
	checkOldView()
}

func TestStoredPositionsAreChecked(t *testing.T) {
	g := &group{t: t}
	g.do(service.ConsumerCreate, "a", service.EventID{})
	var ids []service.EventID
	for range 6 {
		ids = append(ids, g.emit("a", nil))
	}
	g.do(service.ConsumerAck, "a", ids[1])
	g.do(service.ConsumerSkip, "a", ids[3])
	foreign := ids[4]
	foreign.History++
	for i, want := range []struct {
		events int
		err    error
	}{{0, engine.ErrCompacted}, {2, nil}, {2, nil}, {2, nil}, {1, nil}, {0, nil}, {0, engine.ErrInvalid}} {
		got, err := next(&g.Table, service.Fetch{Consumer: "a", After: append(ids, foreign)[i]})
		if len(got) != want.events || !errors.Is(err, want.err) {
			t.Errorf("after event %d: %d events, %v", i, len(got), err)
		}
	}
}

func TestLostEventIsNotTakenForOneWithItsNumber(t *testing.T) {
	g := &group{t: t}
	g.do(service.ConsumerCreate, "a", service.EventID{})
	survived, before := g.emit("a", nil), g.Capture()
	lost := g.emit("a", nil)
	g.Table = loaded(t, before)
	g.Rewind()
	if other := g.emit("a", nil); other == lost || other.Compare(lost) != 0 {
		t.Fatalf("%s and %s", lost, other)
	}
	g.emit("a", nil)
	g.Rewind()
	wrongResume := g.try(service.ConsumerChange{Op: service.ConsumerResume, Consumer: "a", Event: lost})
	g.do(service.ConsumerResume, "a", survived)
	_, fetched := next(&g.Table, service.Fetch{Consumer: "a", After: lost})
	g.Rewind()
	acked := g.try(service.ConsumerChange{Op: service.ConsumerAck, Consumer: "a", Event: lost})
	for i, err := range []error{wrongResume, fetched, acked} {
		if !errors.Is(err, engine.ErrConsumerRewound) || engine.AsError(err).LastEvent != survived.String() {
			t.Errorf("%d: %v", i, err)
		}
	}
}

func TestAcknowledgementHoldsInAReplayWithFewerEvents(t *testing.T) {
	g := &group{t: t}
	g.do(service.ConsumerCreate, "a", service.EventID{})
	g.emit("a", nil)
	replay := loaded(t, g.Capture())
	ack := service.ConsumerChange{Op: service.ConsumerAck, Consumer: "a", Event: g.emit("a", nil)}
	err := errors.Join(replay.Apply(&Change{ConsumerChange: ack}, g.now), replay.Verify())
	if _, fetched := next(&replay, service.Fetch{Consumer: "a", After: ack.Event}); err != nil || fetched != nil {
		t.Fatal(err, fetched)
	}
	expectBacklog(t, &replay, "a", nil)
}

func TestCorrectedRestoreNamesWhatBothHistoriesHave(t *testing.T) {
	g := &group{t: t}
	restore := func(backup [][]byte, want service.EventID) {
		t.Helper()
		present := loaded(t, g.Capture())
		g.Table = loaded(t, slices.Clone(backup))
		g.Replace(&present, g.now)
		g.now.Number += 100
		if got := g.list[0].survived; got != want {
			t.Fatalf("%s has survived, want %s", got, want)
		}
	}
	g.do(service.ConsumerCreate, "a", service.EventID{})
	first, early := g.emit("a", nil), g.Capture()
	second := g.emit("a", nil)
	g.do(service.ConsumerAck, "a", second)
	late := g.Capture()
	restore(early, first)
	restore(late, second) // the sink has not gone on in between
	restore(early, first)
	g.do(service.ConsumerResume, "a", first)
	other := g.emit("a", nil)
	branch := g.Capture()
	restore(branch, other)
	restore(late, first)
	restore(branch, first) // the sink may have been rebuilt, without the other event
	restore(late, first)
	restore(late, first)
	resume := service.ConsumerChange{Op: service.ConsumerResume, Consumer: "a", Event: first}
	if err := g.try(resume); !errors.Is(err, engine.ErrCompacted) || !g.list[0].Status(time.Time{}).NeedsRebuild {
		t.Errorf("a process that has only undone events resumes: %v", err)
	}
	g.do(service.ConsumerResume, "a", service.EventID{})
	if _, err := next(&g.Table, service.Fetch{Consumer: "a", After: first}); !errors.Is(err, engine.ErrCompacted) {
		t.Errorf("a sink that lacks the second event: %v", err)
	}
}

func TestSkipAfterARestoreNeedsNoRebuild(t *testing.T) {
	g := &group{t: t}
	g.do(service.ConsumerCreate, "a", service.EventID{})
	survived := g.emit("a", nil)
	g.Rewind()
	g.do(service.ConsumerSkip, "a", g.emit("a", nil))
	if err := g.list[0].Check(0); !errors.Is(err, engine.ErrConsumerRewound) {
		t.Errorf("got %v", err)
	}
	if g.list[0].Status(time.Time{}).NeedsRebuild {
		t.Error("the status asks for a rebuild")
	}
	g.do(service.ConsumerResume, "a", survived)
}

func TestCreateRefusesConflictsAndTooMany(t *testing.T) {
	g := &group{t: t}
	for i := range 2 * service.ConsumersMax {
		g.do(service.ConsumerCreate, fmt.Sprint(i/2), service.EventID{})
	}
	for name, want := range map[string]error{"0": engine.ErrConflict, "more": engine.ErrTooLarge} {
		if err := g.try(service.ConsumerChange{Op: service.ConsumerCreate, Consumer: name}); !errors.Is(err, want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestLeasesForgetEndedTurns(t *testing.T) {
	g := &group{t: t}
	g.do(service.ConsumerCreate, "a", service.EventID{})
	var leases Leases
	for id := range uint64(100) {
		g.list[0].Turn.ID = id
		leases.Renew(&g.Table, g.list[0].Turn, time.Now())
	}
	if len(leases.renewed) > 2 {
		t.Errorf("%d leases", len(leases.renewed))
	}
}

func FuzzLoad(f *testing.F) {
	g := &group{t: f}
	g.do(service.ConsumerCreate, "a", service.EventID{})
	g.emit("a", []byte("data"))
	pieces := g.Capture()
	f.Add(pieces[0], pieces[1])
	f.Fuzz(func(t *testing.T, head, block []byte) {
		var table Table
		if table.Load([][]byte{head, block}) != nil {
			return
		}
		for c := range table.All() {
			c.Status(time.Now())
			table.advance(c, c.newest)
			if c.backlog.bytes != 0 {
				t.Fatal(c.backlog.bytes)
			}
		}
	})
}
