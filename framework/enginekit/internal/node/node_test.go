package node

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/internal/codec"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

type ping struct{ N int }

// puppet is a protocol that a test moves, with a disk.
type puppet struct {
	t         testing.TB
	n         *Node
	env       protocol.Env
	role      engine.Role
	next      func()
	ticks     int
	proposed  []protocol.Value
	got       []any
	match     map[protocol.ID]uint64
	campaigns int

	disk    Stored
	writing *Record
}

func (p *puppet) Tick()                                                  { p.ticks++ }
func (p *puppet) Step(_ protocol.ID, m any)                              { p.got = append(p.got, m) }
func (p *puppet) StepSnapshot(_ protocol.ID, _ any, _ protocol.Snapshot) { p.next() }
func (p *puppet) Propose(values []protocol.Value)                        { p.proposed = append(p.proposed, values...) }
func (p *puppet) Read(uint64)                                            {}
func (p *puppet) Status() protocol.Status                                { return protocol.Status{Role: p.role, Match: p.match} }
func (p *puppet) Campaign()                                              { p.campaigns++ }

func open(t testing.TB, disk Stored) (*puppet, error) {
	messages, err := codec.New([]any{ping{}, KitHandover{}})
	if err != nil {
		t.Fatal(err)
	}
	p := &puppet{t: t, disk: disk}
	p.n, err = Open(Config{
		New:   func(env protocol.Env) protocol.Protocol { p.env = env; return p },
		Codec: messages, Members: []engine.NodeID{"a", "b", "c"}, Self: 1, Rand: rand.New(rand.NewPCG(1, 1)), MessageBytesMax: 1000,
	}, disk)
	return p, err
}

func start(t testing.TB, disk Stored) *puppet {
	p, err := open(t, disk)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *puppet) take() Output {
	out := p.n.Take()
	if out.Record != nil {
		p.writing = out.Record
	}
	return out
}

// do makes one call of the protocol.
func (p *puppet) do(f func()) Output {
	p.n.run("", f)
	return p.take()
}

func (p *puppet) sync() Output {
	p.disk.Records = append(p.disk.Records, *p.writing)
	p.n.Synced()
	return p.take()
}

func (p *puppet) lead(term uint64) {
	p.do(func() { p.role = protocol.Leader; p.env.SetState(protocol.State{Term: term}) })
	p.sync()
}

func (p *puppet) propose(ref uint64) protocol.Entry {
	p.n.Propose([]engine.Proposal{{Kind: engine.KindCommand, Data: []byte{byte(ref)}, Ref: ref}})
	return protocol.Entry{Term: p.env.State().Term, Value: p.proposed[len(p.proposed)-1]}
}

var noop = protocol.Entry{Term: 1}

func TestMessagesWaitForWrites(t *testing.T) {
	p := start(t, Stored{})
	first := p.do(func() { p.env.Send(2, ping{1}); p.env.Send(1, ping{2}); p.env.SetState(protocol.State{Term: 1}) })
	second := p.do(func() { p.env.Send(3, ping{3}) })
	if len(first.Packets)+len(second.Packets)+len(p.got) > 0 || p.n.Status().Term != 0 {
		t.Fatalf("before the sync: %+v, %+v, %v, %+v", first, second, p.got, p.n.Status())
	}
	if out := p.sync(); len(out.Packets) != 2 || len(p.got) != 1 || p.n.Status().Term != 1 {
		t.Errorf("after the sync: %+v, %v, %+v", out, p.got, p.n.Status())
	}
}

func TestCommitWaitsOnlyForItsOwnEntries(t *testing.T) {
	p := start(t, Stored{})
	if out := p.do(func() { p.env.Put(1, noop, noop); p.env.Commit(1) }); len(out.Committed) > 0 {
		t.Fatalf("before the sync: %+v", out.Committed)
	}
	p.do(func() { p.env.Put(3, noop) })
	if out := p.sync(); len(out.Committed) != 1 {
		t.Fatalf("after the sync: %+v", out.Committed)
	}
	if out := p.do(func() { p.env.Commit(2) }); len(out.Committed) != 1 {
		t.Errorf("while entry 3 is written: %+v", out.Committed)
	}
}

func TestTicksStopDuringASlowWrite(t *testing.T) {
	p := start(t, Stored{})
	p.do(func() { p.env.Put(1, noop) })
	for range 5 {
		p.n.Tick()
	}
	p.sync()
	p.n.Tick()
	if p.ticks != 2 {
		t.Errorf("%d ticks, want one during the write and one after it", p.ticks)
	}
}

func TestLeftoverOfAnOldTermIsANoOp(t *testing.T) {
	p := start(t, Stored{})
	p.lead(1)
	old := p.propose(1)
	p.lead(2)
	newer := p.propose(2)
	p.do(func() { p.env.Put(1, newer, old); p.env.Commit(2) })
	out := p.sync()
	if c := out.Committed; len(c) != 2 || c[0].Kind != engine.KindCommand || c[1].Kind != 0 || c[1].HostTerm != 2 {
		t.Errorf("committed %+v", c)
	}
	if want := []engine.Outcome{{Ref: 2, Position: 1}}; !slices.Equal(out.Outcomes, want) {
		t.Errorf("outcomes %+v", out.Outcomes)
	}
}

func TestSuspendedLeaderAnswersItsClients(t *testing.T) {
	p := start(t, Stored{})
	p.lead(1)
	p.propose(7)
	round := p.n.Read()
	p.n.Suspend(true)
	out := p.take()
	if len(out.Outcomes) != 1 || !errors.Is(out.Outcomes[0].Err, engine.ErrMaybe) || out.OutcomeBytes != 1 {
		t.Errorf("outcomes %+v", out)
	}
	if want := []Read{{Round: round, Err: engine.ErrNotLeader}}; !slices.Equal(out.Reads, want) || p.n.Status().Role == protocol.Leader {
		t.Errorf("reads %+v, status %+v", out.Reads, p.n.Status())
	}
}

func TestInstallIsAtomicWithItsWrites(t *testing.T) {
	p := start(t, Stored{})
	p.do(func() { p.env.Put(1, noop, noop, noop) })
	p.sync()
	s := Snapshot{Snapshot: protocol.Snapshot{Index: 2, Term: 5}, IsReceived: true}
	p.disk.Snapshots = []Snapshot{s}
	p.next = func() { p.env.Install(s.Snapshot); p.env.Truncate(2) }
	p.n.StepSnapshot(Message{From: 2}, s)
	if out := p.take(); len(out.Committed) > 0 {
		t.Errorf("the host is told before the sync: %+v", out.Committed)
	}
	if q := start(t, p.disk); q.env.Trimmed() != 0 || q.env.Last() != 3 {
		t.Errorf("after a power cut before the sync: trimmed %d, last %d", q.env.Trimmed(), q.env.Last())
	}
	if out := p.sync(); len(out.Committed) != 1 || !out.Committed[0].IsSnapshot {
		t.Errorf("after the sync: %+v", out.Committed)
	}
	if q := start(t, p.disk); q.env.Trimmed() != 2 || q.env.Last() != 2 || q.env.Term(2) != 5 {
		t.Errorf("after a later power cut: trimmed %d, last %d", q.env.Trimmed(), q.env.Last())
	}
}

func TestBrokenRulesStopTheReplica(t *testing.T) {
	for want, breakRule := range map[string]func(*puppet){
		"lowers the term":            func(p *puppet) { p.env.SetState(protocol.State{}) },
		"replaces the committed":     func(p *puppet) { p.env.Put(1, noop) },
		"Truncate removes":           func(p *puppet) { p.env.Truncate(0) },
		"has no entry at 2":          func(p *puppet) { p.env.Put(3, noop); p.env.Commit(3) },
		"Propose has not made":       func(p *puppet) { p.env.Put(2, protocol.Entry{Term: 1, Value: []byte("x")}) },
		"far beyond the end":         func(p *puppet) { p.env.Put(1<<40, noop) },
		"is not in Spec.Messages":    func(p *puppet) { p.env.Send(2, &ping{}) },
		"which is no member":         func(p *puppet) { p.env.Send(4, ping{}) },
		"the log is not trimmed":     func(p *puppet) { p.env.SendSnapshot(2, ping{}) },
		"another snapshot":           func(p *puppet) { p.env.Install(protocol.Snapshot{Index: 9}) },
		"the protocol panics: sorry": func(*puppet) { panic("sorry") },
	} {
		p := start(t, Stored{})
		p.lead(1)
		e := p.propose(1)
		p.do(func() { p.env.Put(1, e); p.env.Commit(1) })
		p.sync()
		out := p.do(func() { p.env.Send(2, ping{}); breakRule(p) })
		if err := p.n.Err(); err == nil || !strings.Contains(err.Error(), want) || out.Record != nil || len(out.Packets) > 0 {
			t.Errorf("%v, want %q; output %+v", err, want, out)
		}
	}
}

func threeRecords(t testing.TB) []Record {
	p := start(t, Stored{})
	for i := range uint64(3) {
		p.do(func() { p.env.Put(i+1, noop); p.env.Commit(i + 1) })
		p.sync()
	}
	return p.disk.Records
}

func TestMissingDataIsRefused(t *testing.T) {
	r, first := threeRecords(t), []Snapshot{{Snapshot: protocol.Snapshot{Index: 1, Term: 1}}}
	for want, disk := range map[string]Stored{
		"there is no snapshot":        {Records: r[1:]},
		"record 2 of the log":         {Records: []Record{r[0], r[2]}},
		"but no log":                  {Snapshots: first},
		"entry at index 2 is missing": {Records: r[2:], Snapshots: first},
	} {
		if _, err := open(t, disk); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// Later releases must read this.
func TestGoldenRecord(t *testing.T) {
	p := start(t, Stored{})
	out := p.do(func() {
		p.env.SetState(protocol.State{Term: 7, Vote: 2, Data: []byte("d")})
		p.env.Put(1, noop, noop)
		p.env.Truncate(1)
		p.env.Commit(1)
	})
	if want := "\x01\x01\x01\x00\x01\x02\x01\x00\x02\x01\x03\x01\x07\x02\x01d"; string(out.Record.Data) != want {
		t.Errorf("the record is %q, want %q", out.Record.Data, want)
	}
}

func FuzzOpen(f *testing.F) {
	f.Add(threeRecords(f)[0].Data)
	f.Fuzz(func(t *testing.T, data []byte) {
		if p, err := open(t, Stored{Records: []Record{{Number: 1, Data: data}}}); err == nil && (p.n.Err() != nil || p.env.Committed() > p.env.Last()) {
			t.Errorf("committed %d, last %d, %v", p.env.Committed(), p.env.Last(), p.n.Err())
		}
	})
}
