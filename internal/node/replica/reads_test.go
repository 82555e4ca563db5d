package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// Reads of one batch can have different consistencies and tokens. A read that has to wait must not
// delay the others.
func TestQueryAsyncAnswersEachReadAsAsked(t *testing.T) {
	r := newRig(t, nil)
	now := r.mustAdd(1, service.Session{}).Token
	later, other := now, now
	later.Number++
	other.History[0]++
	reads := []service.ReadQuery{
		{After: later},
		{Consistency: service.Stale, After: now},
		{Consistency: service.Stale, After: other},
		{After: now},
		{Consistency: service.FromLeader, After: later},
		{},
	}
	type answer struct {
		i   int
		a   service.Answer
		err error
	}
	answers := make(chan answer, len(reads))
	ctx, cancel := waitContext()
	defer cancel()
	r.g.QueryAsync(ctx, reads, func(i int, a service.Answer, err error) { answers <- answer{i, a, err} })
	got := map[int]bool{}
	next := func(sum uint64, after service.Token) {
		t.Helper()
		x := <-answers
		switch {
		case x.i == 2:
			if !errors.Is(x.err, engine.ErrOtherHistory) {
				t.Errorf("a token of another history: %v", x.err)
			}
		case x.err != nil || binary.LittleEndian.Uint64(x.a.Value) != sum || x.a.Token != after || got[x.i]:
			t.Errorf("read %d: %+v, %v", x.i, x.a, x.err)
		}
		got[x.i] = true
	}
	for range 4 {
		next(1, now)
	}
	if got[0] || got[4] {
		t.Error("a read did not wait for the state that its token names")
	}
	r.mustAdd(1, service.Session{})
	next(2, later)
	next(2, later)
}

// A read that still waits when its context ends gets an error.
func TestQueryAsyncEndsWithItsContext(t *testing.T) {
	r := newRig(t, nil)
	r.mustAdd(1, service.Session{})
	entered, unblock := r.shared.block("query", false)
	defer unblock()
	ctx, cancel := context.WithCancel(context.Background())
	failed := make(chan error, 2)
	r.g.QueryAsync(ctx, []service.ReadQuery{{}, {After: service.Token{Number: 100}}}, func(_ int, _ service.Answer, err error) { failed <- err })
	<-entered
	cancel()
	for range 2 {
		if err := <-failed; !errors.Is(err, engine.ErrDeadline) {
			t.Error(err)
		}
	}
}

// While the machine replays, a read waits for its token, and a read without a token is refused.
// Once the machine is lost, no read waits for it: another replica can answer.
func TestTokenIsAwaitedUnlessTheMachineFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.cfg.Dir = "" })
		written := r.mustAdd(1, service.Session{}).Token
		r.close()
		entered, unblock := r.shared.block("apply", false)
		r.open()
		<-entered
		answers := make(chan error, 1)
		read := func(after service.Token) (waits bool) {
			r.g.QueryAsync(t.Context(), []service.ReadQuery{{Consistency: service.Stale, After: after}},
				func(_ int, _ service.Answer, err error) { answers <- err })
			synctest.Wait()
			return len(answers) == 0
		}
		if read(service.Token{}) || !errors.Is(<-answers, engine.ErrMachineDown) {
			t.Error("a read without a token was not refused")
		}
		if !read(written) {
			t.Error("a read did not wait for the replay")
		}
		unblock()
		if err := <-answers; err != nil {
			t.Error(err)
		}
		r.g.a.queue.Do(func(a *applier) { a.machineLost(errEndedIdle) })
		synctest.Wait()
		written.Number++
		if read(written) || !errors.Is(<-answers, engine.ErrMachineDown) {
			t.Error("a read was not refused although the machine is lost")
		}
	})
}

// A replica publishes its progress before its replay has ended. A read that has waited for this
// progress must wait for the end too, and so must a linearizable read, which no other replica can answer.
func TestReadsWaitForTheEndOfAReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.cfg.Dir = "" })
		written := r.mustAdd(1, service.Session{}).Token
		at, number, now, history := r.g.a.progress.Get()
		r.close()
		entered, unblock := r.shared.block("apply", false)
		r.open()
		<-entered
		answers := make(chan error, 3)
		read := func(q service.ReadQuery) {
			r.g.QueryAsync(t.Context(), []service.ReadQuery{q}, func(_ int, _ service.Answer, err error) { answers <- err })
			synctest.Wait()
		}
		read(service.ReadQuery{Consistency: service.Stale, After: written})
		read(service.ReadQuery{Consistency: service.Linearizable})
		r.g.a.progress.Set(at, number, now, history)
		read(service.ReadQuery{Consistency: service.Linearizable})
		unblock()
		for range cap(answers) {
			if err := <-answers; err != nil {
				t.Error(err)
			}
		}
	})
}

// inTurn is a machine that answers queries with data only after it has answered all queries without data.
type inTurn struct {
	fsm.Machine
	quick sync.WaitGroup
}

func (m *inTurn) Query(_ context.Context, q fsm.Query) ([]byte, error) {
	if len(q.Data) > 0 {
		m.quick.Wait()
	} else {
		m.quick.Done()
	}
	return nil, nil
}

func TestSlowQueryDelaysNoOther(t *testing.T) {
	m := &inTurn{}
	w := &localQueries{ctx: t.Context(), machine: m}
	var all sync.WaitGroup
	w.done = func(int, []byte, error) { all.Done() }
	for i := range 100 {
		q := fsm.Query{}
		if i%3 == 0 {
			q.Data = []byte("slow")
		} else {
			m.quick.Add(1)
		}
		w.queries = append(w.queries, q)
		all.Add(1)
	}
	w.run()
	all.Wait()
}

// elsewhere stands for a machine in another process. It has the method QueryAsync, so the group
// queries it before a quorum has confirmed the leader (see earlyQuestion).
type elsewhere struct{ fsm.Machine }

func (m elsewhere) QueryAsync(ctx context.Context, queries []fsm.Query, done func(int, []byte, error)) {
	for i, q := range queries {
		answer, err := m.Query(ctx, q)
		done(i, answer, err)
	}
}

// The machine may answer reads before a quorum has confirmed the leader. These early answers are valid
// only if a quorum then confirms the leader, and if the machine had already applied the read index.
func TestEarlyAnswers(t *testing.T) {
	r := newRig(t, func(r *rig) {
		factory := r.cfg.Machine
		r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
			m, err := factory(ctx)
			return elsewhere{m}, err
		}
	})
	r.mustAdd(1, service.Session{})
	type answer struct {
		sum uint64
		err error
	}
	var got []answer
	answered := make(chan struct{}, 2)
	ask := func() (*readBatch, *question) {
		got = nil
		b := &readBatch{g: r.g, ctx: t.Context(), reads: make([]service.ReadQuery, 2), done: func(_ int, a service.Answer, err error) {
			x := answer{err: err}
			if err == nil {
				x.sum = binary.LittleEndian.Uint64(a.Value)
			}
			got = append(got, x)
			answered <- struct{}{}
		}}
		r.g.earlyPause.Store(0)
		q := b.earlyQuestion()
		if q == nil {
			t.Fatal("it did not ask early")
		}
		q.ask()
		if len(q.held) != 2 || len(got) != 0 {
			t.Fatalf("asked early: %+v; answered before the quorum: %v", q, got)
		}
		return b, q
	}
	check := func(what string, want answer) {
		t.Helper()
		for range 2 {
			<-answered
		}
		if len(got) != 2 || got[0] != want || got[1] != want {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	b, q := ask()
	b.confirmed(q, r.g.a.progress.Position(), nil)
	check("confirmed", answer{sum: 1})
	b, q = ask()
	b.confirmed(q, 0, engine.ErrNotLeader)
	check("no longer the leader", answer{err: engine.ErrNotLeader})
	b, q = ask()
	r.mustAdd(1, service.Session{})
	b.confirmed(q, r.g.a.progress.Position(), nil)
	check("a write was acknowledged before the round", answer{sum: 2})
	if r.g.earlyPause.Load() == 0 {
		t.Error("the next batch asks early again, although clients write")
	}
}

type panicsInQuery struct{ fsm.Machine }

func (panicsInQuery) Query(context.Context, fsm.Query) ([]byte, error) { panic("no such key") }

func TestPanicInQueryFailsOnlyTheRead(t *testing.T) {
	r := newRig(t, func(r *rig) {
		r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
			m, err := r.shared.factory(ctx)
			return panicsInQuery{m}, err
		}
	})
	for _, c := range []service.Consistency{service.Linearizable, service.FromLeader, service.Stale} {
		r.mustAdd(1, service.Session{})
		if _, err := r.g.Query(t.Context(), service.ReadQuery{Consistency: c}); !errors.Is(err, engine.ErrInvalid) {
			t.Errorf("%v: %v", c, err)
		}
	}
}
