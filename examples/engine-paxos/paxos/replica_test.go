package paxos

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// These tests show what Explore does not reach.

// fakeEnv is member 1 of three. It records its messages, and delivers none.
type fakeEnv struct {
	protocol.Env
	commit uint64
	log    []protocol.Entry
	sent   map[protocol.ID][]any
}

func newFakeEnv() *fakeEnv { return &fakeEnv{sent: map[protocol.ID][]any{}} }

func (*fakeEnv) Self() protocol.ID                             { return 1 }
func (*fakeEnv) Members() []protocol.ID                        { return []protocol.ID{1, 2, 3} }
func (*fakeEnv) State() protocol.State                         { return protocol.State{} }
func (*fakeEnv) SetState(protocol.State)                       {}
func (*fakeEnv) Commit(uint64)                                 {}
func (*fakeEnv) ConfirmRead(uint64)                            {}
func (*fakeEnv) Trimmed() uint64                               { return 0 }
func (*fakeEnv) Rand() *rand.Rand                              { return rand.New(rand.NewPCG(1, 1)) }
func (e *fakeEnv) Committed() uint64                           { return e.commit }
func (e *fakeEnv) Install(s protocol.Snapshot)                 { e.commit = s.Index }
func (e *fakeEnv) Send(to protocol.ID, m any)                  { e.sent[to] = append(e.sent[to], m) }
func (e *fakeEnv) Put(_ uint64, entries ...protocol.Entry)     { e.log = append(e.log, entries...) }
func (e *fakeEnv) Entries(from uint64, _ int) []protocol.Entry { return e.log[from-1 : from] }

// candidate returns a replica that has the promises of these members.
func candidate(env protocol.Env, promised ...protocol.ID) protocol.Protocol {
	r := Spec.New(env)
	r.(protocol.Campaigner).Campaign()
	for _, from := range promised {
		r.Step(from, Promise{Ballot: 1, First: 1})
	}
	return r
}

// The kit delivers this replica's own promise first, but the protocol does not rely on that.
func TestLeaderNeedsItsOwnPromise(t *testing.T) {
	if candidate(newFakeEnv(), 2, 3).Status().Role == protocol.Leader {
		t.Error("it leads, although phase 1 has not covered its own log")
	}
}

func TestWindow(t *testing.T) {
	env := newFakeEnv()
	r := candidate(env, 1, 2)
	expect := func(when string, want int) {
		t.Helper()
		batches := slices.DeleteFunc(env.sent[2], func(m any) bool { a, _ := m.(Accept); return len(a.Votes) == 0 })
		if len(batches) != want {
			t.Errorf("%s: %d batches, want %d", when, len(batches), want)
		}
		clear(env.sent)
	}
	for range 20 {
		r.Propose([]protocol.Value{make([]byte, windowBytes/4)})
	}
	expect("without a reply", 4)
	r.Step(2, Accepted{Ballot: 1, Match: 2})
	expect("after a reply to two", 2)
	r.Step(2, Accepted{Ballot: 1, Match: 2, HasGap: true})
	r.Tick()
	r.Propose([]protocol.Value{nil})
	expect("after a loss", 1)
	r.Step(2, Accepted{Ballot: 1, Match: 3})
	expect("after the gap is closed", 4)
}

// The old leader would count the replica for its own values at these indexes. That takes five
// replicas and a rare order of events, which Explore does not reach.
func TestSnapshotOfANewerBallotRejectsTheOldLeader(t *testing.T) {
	env := newFakeEnv()
	r := Spec.New(env)
	r.StepSnapshot(3, Snapshot{Ballot: 7}, protocol.Snapshot{Index: 3, Term: 7})
	r.Step(2, Accept{Ballot: 2, After: 3})
	if !reflect.DeepEqual(env.sent[2], []any{Reject{Ballot: 7}}) {
		t.Errorf("the old leader gets %#v", env.sent)
	}
}
