package replica

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// appendControl commits a control entry, as if another replica had proposed it.
func (r *rig) appendControl(kind codec.Control, body ...byte) {
	r.engine.Append(engine.Entry{Kind: engine.KindControl, Data: entryOf(&codec.Header{Origin: 99}, append([]byte{byte(kind)}, body...))})
	synctest.Wait()
}

// quarantine returns when the replica has applied its quarantine. An applier that gathers entries takes a moment.
func (r *rig) quarantine() {
	r.appendControl(codec.ControlQuarantine, []byte(r.cfg.Self)...)
	eventually.True(r.t, "the replica is quarantined", r.g.a.isDistrusted)
	synctest.Wait()
}

// everyRequest returns the requests that pass the gate. They are for an event after a position, and for session 1's call.
func (r *talkRig) everyRequest(after service.EventPosition, call uint64) map[string]func(context.Context) error {
	calls := service.Calls{Session: service.SessionID{1}, Numbers: []uint64{call}}
	enough := errors.New("enough")
	return map[string]func(context.Context) error{
		"query": func(ctx context.Context) error {
			if _, err := r.g.Query(ctx, service.ReadQuery{Consistency: service.Stale}); !errors.Is(err, engine.ErrUnsupported) {
				return err
			}
			return nil // the machine has said so
		},
		"events": func(ctx context.Context) error {
			_, err := r.g.NextEvents(ctx, service.EventQuery{Prefix: true, After: after})
			return err
		},
		"later answer": func(ctx context.Context) error { _, err := r.g.AwaitCalls(ctx, calls); return err },
		"give up":      func(ctx context.Context) error { _, err := r.g.GiveUp(ctx, calls); return err },
		"wait": func(ctx context.Context) error {
			_, err := r.g.WaitAfter(ctx, service.Token{Number: after.Number})
			return err
		},
		"tail": func(ctx context.Context) error {
			if err := r.g.TailFrom(ctx, service.Token{Number: after.Number + 1}, func(service.TailEntry) error { return enough }); err != enough {
				return err
			}
			return nil
		},
		"export": func(ctx context.Context) error { _, err := r.g.Export(ctx, io.Discard); return err },
		"backup": func(ctx context.Context) error { _, err := r.g.BackupHere(ctx, io.Discard); return err },
	}
}

func isRefusal(err error) bool {
	return errors.Is(err, engine.ErrNotLeader) || errors.Is(err, engine.ErrMachineDown)
}

func TestQuarantinedReplicaAnswersNothing(t *testing.T) {
	talking(t, nil, func(t *testing.T, r *talkRig) {
		r.session(1)
		from, call := r.present(), r.say(1, "wait").Token.Number
		r.say(0, "answer", call, "wrong")
		r.snapshot()
		r.say(0, "emit a")
		from.Number = call + 1
		expect := func(when string, fits func(error) bool) {
			for name, ask := range r.everyRequest(from, call) {
				ctx, cancel := waitContext()
				if err := ask(ctx); !fits(err) {
					t.Errorf("%s, %s: %v", when, name, err)
				}
				cancel()
			}
		}
		expect("before", func(err error) bool { return err == nil })
		r.quarantine()
		expect("in quarantine", func(err error) bool { return isRefusal(err) && strings.Contains(err.Error(), "quarantined") })
		r.close()
		r.engine.CommitUnknown = true
		r.open()
		synctest.Wait()
		expect("before the quarantine is replayed", isRefusal)
	})
}

func TestQuarantineSendsWaitersAway(t *testing.T) {
	talking(t, nil, func(t *testing.T, r *talkRig) {
		r.session(1)
		call := r.say(1, "wait").Token.Number
		requests := r.everyRequest(r.present(), call)
		var waiters sync.WaitGroup
		for _, name := range []string{"events", "later answer", "wait", "tail"} {
			waiters.Go(func() {
				ctx, cancel := waitContext()
				defer cancel()
				if err := requests[name](ctx); !isRefusal(err) || ctx.Err() != nil {
					t.Errorf("%s: %v", name, err)
				}
			})
		}
		synctest.Wait()
		r.quarantine()
		waiters.Wait()
	})
}

func TestQuarantinedReplicaKeepsNoStateOfAnUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newTwoVersions(t, nil)
		v.mustAdd(1, service.Session{})
		v.quarantine()
		v.must(v.upgrade())
		if path := v.g.KeptState(t.Context()); path != "" {
			t.Errorf("it has written %s", path)
		}
	})
}

func TestExportNeedsTheNodesWord(t *testing.T) {
	var leftBehind atomic.Bool
	talking(t, func(r *rig, _ *talker) {
		r.cfg.ClusterTime = func(now time.Time) (time.Time, bool) { return now, !leftBehind.Load() }
	}, func(t *testing.T, r *talkRig) {
		r.say(0, "emit a")
		leftBehind.Store(true)
		var file bytes.Buffer
		if _, err := r.g.Export(t.Context(), &file); !errors.Is(err, engine.ErrNotLeader) || file.Len() > 0 {
			t.Errorf("%d bytes, %v", file.Len(), err)
		}
	})
}

// liar is a talker whose outputs are wrong while it lies. It leaves out the events of the topic "b" then.
type liar struct {
	*talker
	lies *atomic.Bool
}

func (m liar) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	err := m.talker.Apply(ctx, b, results)
	for i := 0; m.lies.Load() && i < len(results); i++ {
		out := slices.DeleteFunc(results[i].Out, func(o fsm.Output) bool { return o.Topic == "b" })
		for k := range out {
			out[k].Topic, out[k].Data = "lie", []byte("lie")
		}
		results[i].Out = out
	}
	return err
}

func lying(t *testing.T, test func(t *testing.T, r *talkRig, lies *atomic.Bool)) {
	var lies atomic.Bool
	talking(t, func(r *rig, m *talker) {
		r.cfg.Machine = func(context.Context) (fsm.Machine, error) { return liar{m, &lies}, nil }
	}, func(t *testing.T, r *talkRig) { test(t, r, &lies) })
}

func TestRebuildReplacesEventsAndCalls(t *testing.T) {
	lying(t, func(t *testing.T, r *talkRig, lies *atomic.Bool) {
		r.session(1)
		r.session(2)
		early := r.say(1, "wait").Token.Number
		var good bytes.Buffer
		_, err := r.g.GiveState(t.Context(), &good)
		r.must(err)
		from := r.present()
		lies.Store(true)
		late, givenUp, orphan := r.say(1, "wait").Token.Number, r.say(1, "wait").Token.Number, r.say(2, "wait").Token.Number
		r.say(0, "answer", early, "right")
		r.say(0, "answer", late, "right")
		r.say(0, "emit a")
		r.say(0, "emit b")
		_, err = r.g.GiveUp(t.Context(), service.Calls{Session: service.SessionID{1}, Numbers: []uint64{givenUp}})
		r.must(err)
		r.must(r.g.CloseSessionAs(t.Context(), service.SessionID{2}, 0))
		lies.Store(false)
		before := r.g.a.passFor(life.Follower)
		r.must(r.g.TakeState(t.Context(), func(_ context.Context, w io.Writer) error { _, err := good.WriteTo(w); return err }))
		if got := strings.Join(r.topics(service.EventQuery{Prefix: true, After: from}), " "); got != "a b notice notice" {
			t.Errorf("the events are %q", got)
		}
		for _, call := range []uint64{early, late} {
			if end := r.await(1, call); string(end.Value) != "right" {
				t.Errorf("call %d: %+v", call, end)
			}
		}
		if one, other := r.await(1, givenUp), r.await(2, orphan); one.How != service.GivenUp || other.How != service.SessionEnded {
			t.Errorf("%+v, %+v", one, other)
		}
		if before.check() == nil {
			t.Error("an answer that was begun before the rebuild passes the gate")
		}
	})
}

func TestRestoreEndsAQuarantineWithItsAnswers(t *testing.T) {
	lying(t, func(t *testing.T, r *talkRig, lies *atomic.Bool) {
		var backup bytes.Buffer
		_, err := r.g.Backup(t.Context(), &backup)
		r.must(err)
		r.session(1)
		lies.Store(true)
		call := r.say(1, "wait").Token.Number
		r.say(0, "answer", call, "right")
		r.quarantine()
		r.must(r.restore(t.Context(), r.stagedFrom(backup.Bytes())))
		if end := r.await(1, call); end.How != service.Unknown {
			t.Errorf("%+v", end)
		}
	})
}

func TestUpgradeToAMachineWithoutCallersEndsCalls(t *testing.T) {
	talking(t, func(r *rig, m *talker) {
		r.cfg.Machines = func(name string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) {
				return &talker{can: fsm.Capabilities{Callers: name != "deaf"}}, nil
			}, nil
		}
	}, func(t *testing.T, r *talkRig) {
		r.session(1)
		call := r.say(1, "wait").Token.Number
		r.must(r.upgradeTo("listening"))
		if end := r.await(1, call); end.How != 0 {
			t.Errorf("with callers: %+v", end)
		}
		r.must(r.upgradeTo("deaf"))
		if end := r.await(1, call); end.How != service.Unknown {
			t.Errorf("without callers: %+v", end)
		}
	})
}
