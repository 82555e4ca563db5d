package eras

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"github.com/prometheus/client_golang/prometheus"
)

// scripted is an engine that does only what a test says.
type scripted struct {
	engine.Host
	changed *notify.Signal
	metrics prometheus.Registerer
	gauge   prometheus.Gauge

	mu        sync.Mutex
	status    engine.Status
	log       []engine.Entry // committed; position p is at index p-1
	proposed  []engine.Proposal
	readIndex engine.Position
	calls     []string // of Snapshot, Change and Transfer
	closed    bool
	hangs     chan struct{} // if it is not nil, Entries, Change and Close wait for it
	isPartial bool
}

func (e *scripted) set(change func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	change()
}

// commit adds entries to the log. "S7" is a seal for era 7, "B" a first entry, and anything else a command.
func (e *scripted) commit(words string) {
	e.set(func() {
		for w := range strings.FieldsSeq(words) {
			x := engine.Entry{Position: engine.Position(len(e.log) + 1), Term: 1, Kind: engine.KindControl, Data: []byte(beginData)}
			if w[0] == 'S' {
				x.Data = sealData(uint64(w[1] - '0'))
			} else if w != "B" {
				x.Kind, x.Data = engine.KindCommand, []byte(w)
			}
			e.log = append(e.log, x)
		}
	})
}

// announce commits entries, and announces all that it has not announced yet.
func (e *scripted) announce(words string) {
	e.commit(words)
	var entries []engine.Entry
	e.set(func() { entries, e.status.Commit = e.log[e.status.Commit:], engine.Position(len(e.log)) })
	e.Announce(entries, entries[len(entries)-1].Position)
	synctest.Wait()
}

func (e *scripted) hang() (release func()) {
	c := make(chan struct{})
	e.set(func() { e.hangs = c })
	return func() { close(c); synctest.Wait() }
}

func (e *scripted) wait(ctx context.Context) error {
	var c chan struct{}
	if e.set(func() { c = e.hangs }); c == nil {
		return nil
	}
	select {
	case <-c:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (e *scripted) Propose(batch []engine.Proposal) {
	e.set(func() { e.proposed = append(e.proposed, batch...) })
}

func (e *scripted) ReadIndex(context.Context) (at engine.Position, err error) {
	e.set(func() { at = e.readIndex })
	return at, nil
}

func (e *scripted) Entries(from engine.Position, _ int) ([]engine.Entry, engine.Position, error) {
	_ = e.wait(context.Background())
	e.mu.Lock()
	defer e.mu.Unlock()
	if from < e.status.First {
		return nil, 0, &engine.CompactedError{Oldest: e.status.First}
	}
	return e.log[min(int(from)-1, len(e.log)):], engine.Position(len(e.log)), nil
}

func (e *scripted) Snapshot(_ context.Context, at engine.Position, _ io.WriterTo) error {
	e.set(func() { e.status.Snapshot, e.status.First = at, at+1 })
	return nil
}

func (e *scripted) OpenSnapshot() (engine.Position, io.ReadCloser, error) {
	if at := e.Status().Snapshot; at != 0 {
		return at, nil, nil
	}
	return 0, nil, engine.ErrNoSnapshot
}

func (e *scripted) Change(ctx context.Context, _ engine.Change, basedOn uint64) error {
	e.set(func() { e.calls = append(e.calls, fmt.Sprint("change ", basedOn)) })
	return e.wait(ctx)
}

func (e *scripted) Transfer(_ context.Context, to engine.NodeID) error {
	e.set(func() { e.calls = append(e.calls, "transfer "+string(to)) })
	return nil
}

func (e *scripted) Status() (s engine.Status) {
	e.set(func() { s = e.status })
	return s
}

func (e *scripted) Changed() <-chan struct{} { return e.changed.Wait() }
func (e *scripted) Features() engine.Features {
	return engine.Features{CopiesData: true, FixedMembers: e.isPartial, NoTransfer: e.isPartial}
}

func (e *scripted) Close(ctx context.Context) error {
	err := e.wait(ctx)
	if err == nil {
		e.set(func() { e.closed = true })
		e.metrics.Unregister(e.gauge)
	}
	return err
}

// rig is a Log with its host, which writes down what it is told.
type rig struct {
	*Log
	t        *testing.T
	registry *prometheus.Registry
	old      *scripted // the first engine

	toldMu sync.Mutex
	told   []string
}

func withRig(t *testing.T, first Era, test func(*rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, registry: prometheus.NewRegistry()}
		var err error
		r.old, first.Start = script(first.ID)
		r.Log, err = Open(t.Context(), r, r.registry, first)
		r.must(err)
		defer func() { r.must(r.Close(context.Background())) }()
		test(r)
	})
}

// script returns an engine, which has its era's ID as a metric, and how to start it.
func script(id uint64) (*scripted, func(context.Context, engine.Host, prometheus.Registerer) (engine.Engine, error)) {
	e := &scripted{changed: notify.New(), gauge: prometheus.NewGauge(prometheus.GaugeOpts{Name: "era"})}
	e.gauge.Set(float64(id))
	return e, func(_ context.Context, h engine.Host, metrics prometheus.Registerer) (engine.Engine, error) {
		e.Host, e.metrics = h, metrics
		return e, metrics.Register(e.gauge)
	}
}

func (r *rig) prepare(id uint64) *scripted {
	r.t.Helper()
	e, start := script(id)
	r.must(r.Prepare(r.t.Context(), Era{Era: service.Era{Number: r.State().Now.Number + 1, ID: id}, Start: start}))
	return e
}

// switched goes on in era 7, from position 3.
func (r *rig) switched() *scripted {
	r.t.Helper()
	next := r.prepare(7)
	r.old.announce("a b S7")
	r.expect("a@1 b@2 through 3")
	return next
}

func (r *rig) finish(id uint64, base engine.Position) error {
	defer synctest.Wait()
	return r.Finish(r.t.Context(), service.Era{ID: id, Base: base})
}

func (r *rig) note(a ...any) {
	r.toldMu.Lock()
	defer r.toldMu.Unlock()
	r.told = append(r.told, strings.TrimSpace(fmt.Sprintln(a...)))
}

func describe(entries []engine.Entry, through engine.Position, err error) (text string) {
	if gone := (*engine.CompactedError)(nil); errors.As(err, &gone) {
		return fmt.Sprint("compacted before ", gone.Oldest)
	}
	for _, e := range entries {
		text += fmt.Sprintf("%s@%d ", e.Data, e.Position)
	}
	return fmt.Sprint(text, "through ", through)
}

func result(at engine.Position, err error) string {
	switch {
	case err == nil:
		return fmt.Sprint("at ", at)
	case engine.HappenedOf(err) == engine.No:
		return "no"
	}
	return "maybe"
}

func (r *rig) Announce(entries []engine.Entry, through engine.Position) {
	r.note(describe(entries, through, nil))
}

func (r *rig) Install(at engine.Position) { r.note("install", at) }

func (r *rig) Resolve(outcomes []engine.Outcome) {
	for _, o := range outcomes {
		r.note("ref", o.Ref, result(o.Position, o.Err))
	}
}

// expect compares what the host has been told since the last call.
func (r *rig) expect(want ...string) {
	r.t.Helper()
	synctest.Wait()
	r.toldMu.Lock()
	defer r.toldMu.Unlock()
	r.equal(strings.Join(r.told, "; "), strings.Join(want, "; "))
	r.told = nil
}

func (r *rig) equal(got, want any) {
	r.t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		r.t.Errorf("got %q, want %q", fmt.Sprint(got), fmt.Sprint(want))
	}
}

func (r *rig) must(err error) { r.t.Helper(); r.is(err, nil) }

func (r *rig) is(err, want error) {
	r.t.Helper()
	if !errors.Is(err, want) {
		r.t.Fatalf("got the error %v, want %v", err, want)
	}
}

// async runs a call until it waits. The result waits for its end.
func async(call func() error) func() error {
	done := make(chan error, 1)
	go func() { done <- call() }()
	synctest.Wait()
	return func() error { return <-done }
}

// committedAt returns outcomes whose references are their positions.
func committedAt(positions ...engine.Position) (outcomes []engine.Outcome) {
	for _, p := range positions {
		outcomes = append(outcomes, engine.Outcome{Ref: uint64(p), Position: p})
	}
	return outcomes
}
