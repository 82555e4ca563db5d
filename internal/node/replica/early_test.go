package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/internal/node/replica/internal/calls"
	"github.com/diarchy/diarchy/internal/node/replica/internal/digests"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// flooder is a talker that has further outputs before those of the command "wait flood", and of a notice.
type flooder struct {
	*talker
	flood []fsm.Output
	dies  atomic.Bool // after the flood
}

func (m *flooder) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	err := m.talker.Apply(ctx, b, results)
	if len(b.Notices) > 0 || len(b.Entries) > 0 && strings.Contains(string(b.Entries[0].Data), "flood") {
		results[0].Out = slices.Concat(m.flood, results[0].Out)
	}
	return err
}

// streamingFlooder hands outputs over early, as a plugin does. Its tests send one command at a time.
type streamingFlooder struct{ *flooder }

func (m streamingFlooder) ApplyInPortions(ctx context.Context, b fsm.Batch, results []fsm.Result, _ portion.Deliver, early portion.Early) error {
	err := m.Apply(ctx, b, results)
	out := results[0].Out
	if len(out) < 2 {
		return err
	}
	for part := range slices.Chunk(out[:len(out)-1], 3) {
		early(0, part)
	}
	if results[0].Out = out[len(out)-1:]; m.dies.Load() {
		return errors.New("a timer has failed")
	}
	return err
}

const floodRingBytes = 10_000

// flooding runs a test in which call 1 of session 1 waits. The flood has so many events of 1,000 bytes, and answers.
func flooding(t *testing.T, streams bool, events int, test func(*testing.T, *talkRig, *flooder)) {
	f := &flooder{flood: []fsm.Output{fsm.Answer(1, []byte("first"), ""), fsm.Answer(1, []byte("again"), ""), fsm.Answer(2, []byte("own"), "")}}
	for i := range events {
		f.flood = append(f.flood, fsm.Event(fmt.Sprint(i), make([]byte, 1000)))
	}
	talking(t, func(r *rig, m *talker) {
		f.talker, r.cfg.Queues.TailBytes = m, floodRingBytes
		r.cfg.Machine = func(context.Context) (fsm.Machine, error) {
			if streams {
				return streamingFlooder{f}, nil
			}
			return f, nil
		}
	}, func(t *testing.T, r *talkRig) {
		r.session(1)
		r.session(2)
		r.say(1, "wait")
		test(t, r, f)
	})
}

// outputsInSnapshot describes what the replicated state has of the outputs.
func (r *talkRig) outputsInSnapshot() string {
	r.snapshot()
	p, err := statefile.OpenPayload(bytes.NewReader(r.engine.Snap))
	r.must(err)
	defer p.Close()
	var d digests.State
	r.must(d.Decode(p.Info.Digest))
	return fmt.Sprint(d.Sum, p.Info.NewestEvent.Count)
}

// floodSteps are the ways to start a flood. Each makes command 2.
var floodSteps = map[string]func(*talkRig){
	"command": func(r *talkRig) { r.say(2, "wait flood") },
	"tick": func(r *talkRig) {
		r.say(2, "who")
		_ = r.g.CloseSessionAs(r.t.Context(), service.SessionID{2}, 0)
	},
}

func TestEarlyOutputsCountLikeOthers(t *testing.T) {
	for name, step := range floodSteps {
		var seen [2]string
		for i, streams := range []bool{false, true} {
			flooding(t, streams, 8, func(t *testing.T, r *talkRig, _ *flooder) {
				from := r.present()
				step(r)
				page, err := r.page(service.EventQuery{After: from, Prefix: true})
				r.must(err)
				first, own := r.await(1, 1), r.await(2, 2)
				if string(first.Value) != "first" || (string(own.Value) == "own") != (name == "command") {
					t.Errorf("%s, early: %v: the answers are %+v and %+v", name, streams, first, own)
				}
				seen[i] = r.outputsInSnapshot()
				for _, e := range page.Events {
					seen[i] += fmt.Sprint(" ", e.Topic, "@", e.Position.Number, ".", e.Position.Count)
				}
			})
		}
		if seen[0] != seen[1] {
			t.Errorf("%s: the digest and events are\n%s, and with early outputs\n%s", name, seen[0], seen[1])
		}
	}
}

func TestFloodLeavesItsNewestEvents(t *testing.T) {
	var sums [2]string
	for i, streams := range []bool{false, true} {
		flooding(t, streams, 1000, func(t *testing.T, r *talkRig, _ *flooder) {
			from := r.present()
			last := service.EventPosition{History: from.History, Number: r.say(2, "wait flood").Token.Number, Count: 1000}
			if _, err := r.page(service.EventQuery{After: from, Prefix: true}); !errors.Is(err, engine.ErrCompacted) {
				t.Errorf("a follower from before the flood gets %v", err)
			}
			within := service.EventPosition{History: last.History, Number: last.Number, Count: 1}
			if _, err := r.page(service.EventQuery{After: within, Prefix: true}); !errors.Is(err, engine.ErrCompacted) ||
				!strings.Contains(err.Error(), fmt.Sprint("some events of command ", last.Number)) {
				t.Errorf("a follower within the flood gets %v", err)
			}
			if got := fmt.Sprint(r.topics(service.EventQuery{After: last, Prefix: true})); got != "[997 998 999]" {
				t.Errorf("the last events are %s", got)
			}
			if end := r.await(1, 1); string(end.Value) != "first" {
				t.Errorf("the answer before the events is %+v", end)
			}
			sums[i] = r.outputsInSnapshot()
		})
	}
	if sums[0] != sums[1] {
		t.Error("the digest lacks the events that were dropped")
	}
}

func TestNobodySeesEarlyOutputsOfASkippedStep(t *testing.T) {
	flooding(t, true, 8, func(t *testing.T, r *talkRig, m *flooder) {
		from := r.present()
		m.dies.Store(true)
		floodSteps["tick"](r)
		r.until("the machine is halted", func() bool { return r.g.a.life().Halt() != nil && r.g.a.life().Phase() == life.Halted })
		r.must(r.g.Resolve(t.Context(), service.Resolution{At: 3, Skip: true}))
		r.say(0, "emit later")
		if got, end := r.topics(service.EventQuery{After: from, Prefix: true}), r.await(1, 1); fmt.Sprint(got) != "[later]" || end.How != 0 {
			t.Errorf("the events are %v, and the call has %+v", got, end)
		}
	})
}

func TestEarlyAnswersAreBounded(t *testing.T) {
	var e earlyOutputs
	value := make([]byte, earlyAnswerBytes/2+1)
	for call := range uint64(2) {
		e.addAnswer(call+1, calls.End{How: service.Answered, Value: value})
	}
	if first, second := e.answers[0].end, e.answers[1].end; first.How != service.Answered || second.How != service.Unknown || second.Value != nil {
		t.Errorf("the calls end as %d and %d", first.How, second.How)
	}
}
