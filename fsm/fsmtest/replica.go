package fsmtest

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// A Replica runs one machine as a host would. It is for the tests that the machine's author
// writes. It numbers commands from 1. Its time changes only when the test sets it, and by a
// nanosecond for a notice about a [Caller]. It is not safe for concurrent use.
type Replica struct {
	// Index is the number of the last command; the next command gets Index+1. Time is the
	// time that the next command or query gets. The test may advance it.
	Index uint64
	Time  time.Time
	// Quota is the quota that the next command gets; 0 for none.
	Quota int64

	t        testing.TB
	m        fsm.Machine
	has      fsm.Capabilities
	ledger   *script.Ledger
	player   *script.Player
	applied  int64 // the time of the last batch
	due      int64
	*clients // a pointer, so that Replica stays comparable
}

// clients is what the clients of a Replica know.
type clients struct {
	callers []*Caller
	waiting map[uint64]*Call // by Index
	events  []Event
}

// Start opens m and closes it at the end of the test. The test fails at once if Open or a later Apply
// returns an error, if the invariant breaks, or if a result has an event or an answer that could reach no client.
func Start(t testing.TB, m fsm.Machine) *Replica {
	t.Helper()
	opened, err := m.Open(t.Context())
	if err != nil {
		t.Fatalf("open the machine: %v", err)
	}
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Errorf("close the machine: %v", err)
		}
	})
	return &Replica{
		Time: time.Unix(0, firstTime).UTC(), t: t, m: m, has: opened.Capabilities,
		player: &script.Player{Machine: m, Opened: opened},
		ledger: script.NewLedger(opened.Capabilities), clients: &clients{waiting: map[uint64]*Call{}},
	}
}

// Propose executes one command without a session. The error is the machine's application error.
func (r *Replica) Propose(command string) (answer string, err error) {
	r.t.Helper()
	return r.execute(command, fsm.Caller{}).Answer()
}

func (r *Replica) execute(command string, caller fsm.Caller) *Call {
	r.t.Helper()
	r.Index++
	e := fsm.Entry{Index: r.Index, Time: r.Time.UnixNano(), Data: []byte(command), Quota: r.Quota, Caller: caller}
	result, err := r.apply(fsm.Batch{Time: e.Time, Entries: []fsm.Entry{e}})
	if err != nil {
		r.t.Fatalf("command %d, %q, lost the machine: %v", r.Index, command, err)
	}
	call := &Call{Index: e.Index, r: r, caller: caller.ID, err: fsm.ErrLater}
	if result.Err == fsm.Later {
		r.waiting[e.Index] = call
	} else {
		call.settle(result.Value, result.Err)
	}
	r.deliver(result.Out)
	return call
}

func (r *Replica) tick(notices ...fsm.Notice) {
	r.t.Helper()
	result, err := r.apply(fsm.Batch{Time: r.Time.UnixNano(), Notices: notices})
	if err != nil {
		r.t.Fatalf("%s at %s lost the machine: %v", script.ShownTick(notices), r.Time, err)
	}
	r.deliver(result.Out)
}

// apply executes a batch that has one result.
func (r *Replica) apply(b fsm.Batch) (fsm.Result, error) {
	r.t.Helper()
	results := make([]fsm.Result, 1)
	if b.Late.Wait = r.has.LateTimers; b.Late.Wait && len(b.Entries)+len(b.Notices) == 0 {
		b.Late.Fire = 100
	}
	if err := r.m.Apply(r.t.Context(), b, results); err != nil {
		return fsm.Result{}, err
	}
	if err := r.ledger.Add(b, results); err != nil {
		r.t.Fatal(err)
	}
	r.checkInvariant(b, results[0])
	r.applied, r.due = b.Time, results[0].Due
	return results[0], nil
}

func (r *Replica) deliver(out []fsm.Output) {
	for _, o := range out {
		if o.Call == 0 {
			r.events = append(r.events, Event{o.Topic[:min(len(o.Topic), fsm.TopicBytesMax)], string(o.Data)})
		} else if call := r.waiting[o.Call]; call != nil {
			call.settle(o.Data, o.Err)
			delete(r.waiting, o.Call)
		}
	}
}

// An Event is an event as a client gets it.
type Event struct{ Topic, Data string }

// Events returns the events since its last call, in their order.
func (r *Replica) Events() []Event {
	events := r.events
	r.events = nil
	return events
}

// Advance lets time pass. The machine gets a tick at each of its deadlines on the way. To let a command come
// before timers that can be late, set Time instead.
func (r *Replica) Advance(d time.Duration) {
	r.t.Helper()
	const repeatsMax = 10000
	end := r.Time.Add(d)
	for repeats := 0; r.due != 0 && r.due <= end.UnixNano(); repeats++ {
		switch {
		case !r.has.Ticks:
			r.t.Fatal("the machine has a deadline, but gets no ticks: its Open must return Capabilities.Ticks")
		case r.due > r.Time.UnixNano():
			r.Time, repeats = time.Unix(0, r.due).UTC(), 0
		case repeats == repeatsMax:
			r.t.Fatalf("after %d ticks at %s, the machine is still due", repeats, r.Time)
		}
		r.tick()
	}
	r.Time = end
}

// Query sends one query.
func (r *Replica) Query(query string) (answer string, err error) {
	v, err := r.m.Query(r.t.Context(), fsm.Query{Data: []byte(query), Index: r.Index, Time: r.Time.UnixNano()})
	return string(v), err
}
