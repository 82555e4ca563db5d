package clients

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

var first, second = ledger.ID{1}, ledger.ID{2}

// scene is a judge without a cluster. The test executes the commands, and makes up the answers.
type scene struct {
	*user
	t       *testing.T
	machine *ledger.Machine
	history ledger.ID
	number  uint64
}

func newScene(t *testing.T, out *strings.Builder) *scene {
	p := plan.Plan{Setup: plan.Setup{Nodes: 1, Groups: []plan.Group{{Name: "g1"}}}}
	w := world.New(p, trace.NewWriter(out), nil, nil)
	c := w.NewClient("client1", client.Config{}, w.Computers...)
	t.Cleanup(func() { _ = c.Close() })
	s := &scene{user: &user{Clients: New(w), group: c.Group("g1")}, t: t}
	s.replica(first)
	return s
}

// replica goes on with an empty machine.
func (s *scene) replica(history ledger.ID) {
	factory, _ := s.w.Ledger.Factory("n1", func() bool { return true }, "g1", ledger.OldMachine)
	m, _ := factory(s.t.Context())
	s.machine, s.history, s.number = m.(*ledger.Machine), history, 0
	s.machine.WitnessHistory(engine.GroupIdentity{ID: history, Name: "g1"}, history)
}

func (s *scene) execute(w *write) client.Result {
	s.number++
	results := make([]fsm.Result, 1)
	_ = s.machine.Apply(s.t.Context(), fsm.Batch{Entries: []fsm.Entry{{Index: s.number, Data: w.command()}}}, results)
	return client.Result{Token: client.Token{History: s.history, Number: s.number}, Value: results[0].Value}
}

// acknowledged makes a correct write.
func (s *scene) acknowledged(w *write) client.Token {
	c := s.judge.beginWrite(s.t.Context(), s.user, w)
	res := s.execute(w)
	s.judge.written(c, w, res, nil)
	return res.Token
}

func (s *scene) call() *call { return s.judge.begin(s.t.Context(), s.user, "a call") }

func (s *scene) any() *write { return s.put(watchedKey, 0) }

// These lies cannot be planted into a machine or an engine, because the framework would correct them.
func TestJudge(t *testing.T) {
	empty := client.Answer{Token: client.Token{History: first}}
	for _, c := range []struct {
		name, check string
		play        func(*scene)
	}{
		{"a read misses a write that overlaps it", "", func(s *scene) {
			read := s.call()
			s.acknowledged(s.any())
			s.judge.read(read, watchedKey, client.ReadOptions{}, kv.Item{}, empty)
		}},
		{"a read misses an earlier write", checkLinearizable, func(s *scene) {
			s.acknowledged(s.any())
			s.judge.read(s.call(), watchedKey, client.ReadOptions{}, kv.Item{}, empty)
		}},
		{"a stale read misses the write of its token", checkToken, func(s *scene) {
			o := client.ReadOptions{Consistency: client.Stale, After: s.acknowledged(s.any())}
			s.judge.read(s.call(), watchedKey, o, kv.Item{}, empty)
		}},
		{"a write comes before an earlier one", checkLinearizable, func(s *scene) {
			w := s.any()
			res := s.execute(w)
			s.acknowledged(s.any())
			s.judge.written(s.judge.beginWrite(t.Context(), s.user, w), w, res, nil)
		}},
		{"an ordered session skips a command", checkOrder, func(s *scene) {
			w := s.any()
			w.after = s.any()
			s.acknowledged(w)
		}},
		{"two replicas execute different commands", ledger.Agree, func(s *scene) {
			s.execute(s.any())
			s.replica(first)
			s.execute(s.any())
		}},
		{"the present history is called another", checkError, func(s *scene) {
			s.judge.failed(s.call(), s.acknowledged(s.any()), client.ErrOtherHistory)
		}},
		{"an operation ends late", checkDeadline, func(s *scene) {
			ctx, cancel := context.WithDeadline(t.Context(), time.Now().Add(-time.Hour))
			defer cancel()
			s.judge.failed(s.judge.begin(ctx, s.user, "a call"), client.Token{}, client.ErrBusy)
		}},
		{"a wait ends without a command", checkWait, func(s *scene) {
			seen := s.acknowledged(s.any())
			s.judge.waited(s.call(), seen, seen)
		}},
		{"a tail goes on in a new group", checkTail, func(s *scene) {
			needs, w := s.acknowledged(s.any()), s.any()
			s.w.Ledger.Expect(ledger.Create, "g1")
			s.replica(second)
			s.acknowledged(w)
			s.judge.tailed(s.call(), needs, client.Entry{History: first, Number: 1, Time: time.Unix(0, 0), Data: w.command()})
		}},
	} {
		var out strings.Builder
		c.play(newScene(t, &out))
		got := trace.Line{}
		lines, _ := trace.Parse(out.String())
		for _, l := range lines {
			if l.Kind == trace.Failure {
				got = l
			}
		}
		if got.Who != c.check {
			t.Errorf("%s: the check %q has failed (%s), want %q", c.name, got.Who, got.Text, c.check)
		}
	}
}
