package trace

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/trace/diagram"
)

type event = engine.TraceEvent

// script is a Recorder whose group "g" has three replicas, of which a leads from before the time 0.
type script struct{ *Recorder }

func ms(n int) time.Time { return time.UnixMilli(int64(1000 + n)) }

func newScript(capacity int) script {
	s := script{NewRecorder(capacity)}
	s.at(-9, "a", event{Kind: engine.TraceRole, Role: engine.RoleLeader, Term: 1})
	s.at(-9, "b", event{Kind: engine.TraceRole})
	s.at(-9, "c", event{Kind: engine.TraceRole})
	return s
}

func (s script) at(n int, node string, e event) {
	s.Add(Event{ms(n).UnixNano(), Source{Node: node, Self: engine.NodeID("id-" + node), Group: "g"}, e})
}

// message is lost if it arrives at 0.
func (s script) message(sent, arrives int, from, to, name string, p engine.TracePurpose) {
	s.at(sent, from, event{Kind: engine.TraceSent, Peer: engine.NodeID("id-" + to), Name: name, Purpose: p})
	if arrives > 0 {
		s.at(arrives, to, event{Kind: engine.TraceReceived, Peer: engine.NodeID("id-" + from), Name: name, Purpose: p})
	}
}

func (s script) since(t *testing.T, n int) *Recording {
	t.Helper()
	r, err := s.Since("g", ms(n))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestEqualMessagesArriveInOrderAfterALostOne(t *testing.T) {
	s := newScript(100)
	s.message(1, 0, "a", "b", "m", "")
	s.message(10, 15, "a", "b", "m", "")
	s.message(12, 17, "a", "b", "m", "")
	got := s.since(t, 0).steps()
	if len(got) != 3 || !got[0].Unfinished || got[1].End != 15_000 || got[2].End != 17_000 || got[1].Peer != "b" {
		t.Errorf("%+v", got)
	}
}

func TestOneSyncEndsSeveralWrites(t *testing.T) {
	s := newScript(100)
	traffic, _ := s.Count("g", func() {
		for seq := range 3 {
			s.at(seq, "a", event{Kind: engine.TraceWrite, Seq: uint64(seq + 1), Commands: 5})
		}
		s.at(4, "b", event{Kind: engine.TraceSynced, Seq: 9})
		s.at(5, "a", event{Kind: engine.TraceSynced, Seq: 2})
	})
	if got := s.since(t, 0).steps(); got[0].End != 5000 || got[1].End != 5000 || !got[2].Unfinished {
		t.Errorf("%+v", got)
	}
	if traffic.Syncs != 1 || traffic.SyncedCommands != 10 {
		t.Errorf("%+v", traffic)
	}
}

func TestPhasesOfAFailover(t *testing.T) {
	s := newScript(100)
	if _, err := s.since(t, 0).Failover(""); !errors.Is(err, errNoFailover) {
		t.Errorf("before the election: %v", err)
	}
	s.message(20, 0, "a", "b", "Vain", engine.PurposeElection) // the old leader does not end the detection
	s.at(99, "b", event{Kind: engine.TraceNote, Name: "suspects"})
	s.message(100, 101, "b", "c", "Vote", engine.PurposeElection)
	s.at(130, "b", event{Kind: engine.TraceRole, Role: engine.RoleLeader, Term: 2})
	s.message(131, 132, "b", "c", "Beat", engine.PurposeHeartbeat)
	s.at(132, "b", event{Kind: engine.TraceCommitted, Term: 1, Commands: 4})
	s.at(133, "b", event{Kind: engine.TraceCommitted, Term: 2})
	s.at(137, "b", event{Kind: engine.TraceCommitted, Term: 2, Commands: 1})
	s.at(138, "b", event{Kind: engine.TraceCommitted, Term: 2, Commands: 2})
	f, err := s.since(t, 0).Failover("is cut off")
	if err != nil || f.DetectionUS != 100_000 || f.ElectionUS != 30_000 || f.FirstCommitUS != 7000 || f.Messages != 1 || !slices.Equal(f.Reasons, []string{"suspects"}) {
		t.Fatalf("%+v, %v", f, err)
	}
	var texts []string
	for _, step := range f.Scene.Steps {
		texts = append(texts, step.Text)
	}
	const want = "is cut off; suspects; Vote; is leader; commits 4 commands; commits an entry of its own; commits 1 command"
	if got := strings.Join(texts, "; "); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestFullRecorderKeepsTheRoles(t *testing.T) {
	s := newScript(8)
	for i := range 50 {
		s.at(i, "b", event{Kind: engine.TraceCommitted})
	}
	if r := s.since(t, 45); r.Leader != "a" || len(r.Lanes) != 3 || len(r.Events) != 5 {
		t.Errorf("%+v", r)
	}
	if _, err := s.Since("g", ms(10)); !errors.Is(err, ErrIncomplete) {
		t.Errorf("events that are gone: %v", err)
	}
	if _, err := s.Since("other", ms(45)); !errors.Is(err, ErrNoTrace) {
		t.Errorf("a group without events: %v", err)
	}
}

func TestLongSceneLosesItsMiddleButNoRole(t *testing.T) {
	s := newScript(1000)
	for i := range 200 {
		s.message(i+1, i+2, "a", "b", "m", "")
	}
	s.at(100, "c", event{Kind: engine.TraceRole, Role: engine.RoleCandidate})
	steps := s.since(t, 0).Operation(true, time.Second).Steps
	if len(steps) != stepsMax+2 || steps[stepsMax/2].Text != "(139 steps are left out)" || steps[stepsMax/2+1].Role != diagram.Candidate {
		t.Errorf("%d steps: %+v", len(steps), steps)
	}
}

func TestEventsCrossProcesses(t *testing.T) {
	r, got := NewRecorder(10), make(chan Event, 1)
	r.Watch(func(e *Event) { got <- *e })
	addr, stop, err := r.Listen()
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	s, err := Dial(addr)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []Event{{1, Source{Node: "a", Group: "g"}, event{Kind: engine.TraceSent, Bytes: 9}}, {At: 2}} {
		s.Add(want)
		if e := <-got; e != want {
			t.Errorf("got %+v, want %+v", e, want)
		}
	}
}

func TestSenderThatDropsEventsSaysSo(t *testing.T) {
	s := &Sender{wake: make(chan struct{}, 1)}
	for range waitingMax + 10 {
		s.Add(Event{At: ms(1).UnixNano()})
	}
	r := newScript(10)
	_, counted := r.Count("g", func() { r.Add(s.waiting[waitingMax-1]) })
	if _, err := r.Since("g", ms(0)); len(s.waiting) != waitingMax || !errors.Is(err, ErrIncomplete) || !errors.Is(counted, ErrIncomplete) {
		t.Errorf("%d events wait; errors %v and %v", len(s.waiting), err, counted)
	}
}

func TestSceneBeforeAMomentKeepsAnEarlyElection(t *testing.T) {
	s := newScript(1000)
	s.message(1, 2, "b", "c", "Vote", engine.PurposeElection)
	for i := range 400 {
		s.message(10+i, 11+i, "a", "b", "Append", engine.PurposeReplication)
	}
	steps := s.since(t, 0).Before(ms(1000)).Steps
	if len(steps) != 1+stepsMax/2 || steps[0].Text != "Vote" || steps[0].At != -999_000 || steps[len(steps)-1].End != -590_000 {
		t.Errorf("%+v", steps)
	}
}

func TestChatterCountsWhatNobodyAskedFor(t *testing.T) {
	s := newScript(100)
	s.message(1, 5, "a", "b", "Ask", "")
	s.message(6, 9, "b", "a", "Answer", "")
	alone := Chatter(s.since(t, 0).Operation(false, time.Second))
	s.message(2, 6, "b", "a", "Stray", "")
	if with := Chatter(s.since(t, 0).Operation(false, time.Second)); alone != 1 || with != 2 {
		t.Errorf("%d alone, and %d with a stray message", alone, with)
	}
}

// The old engine of a switch stops after the new one has a leader, and until then it holds elections of its own.
func TestFailoverAfterASwitch(t *testing.T) {
	for _, capacity := range []int{6, 100} {
		s := newScript(capacity)
		next := func(n int, node string, role engine.Role) {
			s.Add(Event{ms(n).UnixNano(), Source{Node: node, Group: "g", Engine: "next", Era: engine.UUID{1}}, event{Kind: engine.TraceRole, Role: role}})
		}
		next(-8, "a", engine.RoleLeader)
		next(-8, "b", engine.RoleFollower)
		next(-8, "c", engine.RoleFollower)
		s.at(-7, "a", event{Kind: engine.TraceRole, Role: engine.RoleStopped})
		s.at(10, "c", event{Kind: engine.TraceRole, Role: engine.RoleLeader})
		next(20, "b", engine.RoleCandidate)
		next(25, "b", engine.RoleLeader)
		r := s.since(t, 0)
		f, err := r.Failover("killed")
		if r.Leader != "a" || r.Engine != "next" || err != nil || f.DetectionUS != 20_000 || f.ElectionUS != 5_000 {
			t.Errorf("%s led on %s: %+v, %v", r.Leader, r.Engine, f, err)
		}
	}
}
