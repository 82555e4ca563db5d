package framework_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// garbling is a machine whose events and later answers are wrong while it is switched on.
type garbling struct {
	fsm.Machine
	on atomic.Bool
}

func (m *garbling) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	err := m.Machine.Apply(ctx, b, results)
	for i := 0; m.on.Load() && i < len(results); i++ {
		for k := range results[i].Out {
			results[i].Out[k].Data = []byte("wrong")
		}
	}
	return err
}

func TestOtherReplicasAnswerForOneThatHasDiverged(t *testing.T) {
	atTheDesk(t, []string{"raft", "vsr"}, func(t *testing.T, r *deskRig) {
		n, call := r.node("n3"), r.say("wait")
		eventually.NoError(t, "n3 has the call", func() error {
			_, err := n.Query(r.soon(), "desk", service.ReadQuery{Consistency: service.Stale, After: call})
			return err
		})
		synctest.Wait()
		m := &garbling{Machine: r.machines["n3"].Machine}
		m.on.Store(true)
		r.machines["n3"].Machine = m
		r.say("emit a one")
		r.say("answer yes")
		is := func(state string) {
			eventually.NoError(t, "n3 is "+state, func() error {
				if s, err := n.LocalStatus("desk"); err != nil || s.Machine.State != state {
					return errors.Join(err, errors.New(s.Machine.State))
				}
				return nil
			})
			page, err := n.NextEvents(r.soon(), "desk", service.EventQuery{Topic: "a", After: service.AfterCommand(call)})
			if err != nil || len(page.Events) != 1 || string(page.Events[0].Data) != `"one"` {
				t.Errorf("%s, an event: %+v, %v", state, page, err)
			}
			if ends, err := n.AwaitCalls(r.soon(), "desk", deskCalls(call)); err != nil || len(ends) != 1 || string(ends[0].Value) != `"yes"` {
				t.Errorf("%s, an answer: %+v, %v", state, ends, err)
			}
			if now, err := n.WaitAfter(r.soon(), "desk", call); err != nil || now.Number <= call.Number {
				t.Errorf("%s, a wait: %+v, %v", state, now, err)
			}
			enough := errors.New("enough")
			if err := n.TailFrom(r.soon(), "desk", call, func(service.TailEntry) error { return enough }); err != enough {
				t.Errorf("%s, a tail: %v", state, err)
			}
		}
		is("quarantined")
		m.on.Store(false)
		eventually.NoError(t, "n3 is rebuilt", func() error { return r.node("n4").Rebuild(r.soon(), "desk", "n3") })
		is("running")
	})
}
