package fsmtest

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
)

var errNoQueries = notApplicable("the machine does not support queries")

// history has the right answers to some queries: the answer to each query before the first
// command, and again after each command. To get them, the method "record" never runs a query and a
// command at the same time.
type history struct {
	queries [][]byte
	index   uint64 // the value of Query.Index in all queries
	time    int64
	answers [][]answer // [commands applied][query]
	// fired has the answers between the timers that are due at a command, and the command itself. Its first
	// index is the number of earlier commands. It is empty for a machine without ticks.
	fired [][]answer
}

// record applies entries one by one and sends every query after each of them. It gives the entries callers.
func (r *rig) record(entries []fsm.Entry) (*history, error) {
	s, err := r.start()
	if err != nil {
		return nil, err
	}
	r.callersWithoutNotices(s, entries)
	h := &history{queries: r.queries(), time: s.time}
	for applied := 0; ; applied++ {
		if err := h.askAll(s, &h.answers); err != nil {
			return nil, err
		}
		if applied == len(entries) {
			return h, r.recordFired(h, entries, s.opened.Capabilities)
		}
		if _, err := s.apply(entries[applied : applied+1]); err != nil {
			return nil, err
		}
	}
}

// recordFired fills h.fired. It lets the timers fire in a tick before each command.
func (r *rig) recordFired(h *history, entries []fsm.Entry, has fsm.Capabilities) error {
	if !has.Ticks {
		return nil
	}
	s, err := r.start()
	if err != nil {
		return err
	}
	for i, e := range entries {
		if _, err := s.tick(e.Time); err != nil {
			return err
		}
		if err := h.askAll(s, &h.fired); err != nil {
			return err
		}
		if _, err := s.apply(entries[i : i+1]); err != nil {
			return err
		}
	}
	return s.close()
}

// askAll sends every query, and appends the answers to the rows.
func (h *history) askAll(s *subject, rows *[][]answer) error {
	row := make([]answer, len(h.queries))
	for i, q := range h.queries {
		a, supported, err := s.ask(q, h.index, h.time)
		if err != nil {
			return err
		}
		if !supported {
			return errNoQueries
		}
		row[i] = answer{value: bytes.Clone(a.value), err: a.err}
	}
	*rows = append(*rows, row)
	return nil
}

// allows returns nil if a is the right answer to query i after lo commands, after hi commands, or
// after a number of commands between them. Otherwise it returns an error.
func (h *history) allows(i int, a answer, lo, hi int) error {
	for n := lo; n <= hi; n++ {
		if same(h.answers[n][i], a, false) == nil || n < min(hi, len(h.fired)) && same(h.fired[n][i], a, false) == nil {
			return nil
		}
	}
	return fmt.Errorf("query %s answers %s %s during Apply; no state after commands %d to %d gives that answer (after %d: %s %s)",
		script.Shown(h.queries[i]), script.Shown(a.value), a.err, lo, hi, lo, script.Shown(h.answers[lo][i].value), h.answers[lo][i].err)
}

func checkQueriesBesideApply(r *rig) error {
	entries := r.load()
	h, err := r.record(entries)
	if err != nil {
		return err
	}
	const rounds = 4
	for range rounds {
		s, err := r.start()
		if err != nil {
			return err
		}
		if err := r.queryDuring(s, h, entries); err != nil {
			return err
		}
		if err := s.close(); err != nil {
			return err
		}
	}
	return nil
}

// queryDuring applies entries in batches while several goroutines send queries. Each answer
// must match a state that the machine can have had between the start and the end of the query.
func (r *rig) queryDuring(s *subject, h *history, entries []fsm.Entry) error {
	var begun, applied, asked atomic.Int64
	var stop atomic.Bool
	var wg sync.WaitGroup
	const askers = 3
	faults := make(chan error, askers)
	for first := range askers {
		wg.Go(func() {
			for i := first; !stop.Load(); i++ {
				q := i % len(h.queries)
				lo := applied.Load()
				a, _, err := s.ask(h.queries[q], h.index, h.time)
				hi := begun.Load()
				if err == nil {
					err = h.allows(q, a, int(lo), int(hi))
				}
				asked.Add(1)
				if err != nil {
					faults <- err
					return
				}
			}
		})
	}
	err := func() error {
		defer wg.Wait()
		defer stop.Store(true)
		deadline := time.Now().Add(r.o.Timeout)
		for _, b := range r.split(entries, usualBatch) {
			// Wait for some queries between batches. Otherwise a fast machine would get no
			// queries.
			for seen := asked.Load(); asked.Load() < seen+askers && len(faults) == 0; runtime.Gosched() {
				if time.Now().After(deadline) {
					return errors.New("queries do not return in time")
				}
			}
			begun.Add(int64(len(b)))
			if _, err := s.apply(b); err != nil {
				return err
			}
			applied.Add(int64(len(b)))
		}
		return nil
	}()
	select {
	case fault := <-faults:
		return fault
	default:
		return err
	}
}

func checkQueriesChangeNothing(r *rig) error {
	quiet, s, err := r.startPair(nil)
	if err != nil {
		return err
	}
	queries := r.queries()
	for i, b := range r.split(r.load(), usualBatch) {
		if err := sameApply(b, quiet, s); err != nil {
			return fmt.Errorf("one machine gets queries, the other none: %w", err)
		}
		for j := range 4 {
			// The query's time is a day ahead. Since a query changes nothing, the machine
			// must not delete what expires before that time.
			_, supported, err := s.ask(queries[(i+j)%len(queries)], s.index, s.time+24*3600*second)
			if err != nil {
				return err
			}
			if !supported {
				return errNoQueries
			}
		}
	}
	return r.compareStates(quiet, s)
}

func checkClose(r *rig) error {
	s, err := r.start()
	if err != nil {
		return err
	}
	before, _, _ := r.parts()
	if _, err := s.applyAll(r.split(before, usualBatch)); err != nil {
		return err
	}
	snapshot, err := s.capture()
	if err != nil {
		return err
	}
	gate := newGate()
	defer gate.open()
	var wg sync.WaitGroup
	if snapshot != nil {
		// The write may fail or succeed; it only has to return.
		wg.Go(func() { _ = s.write(snapshot, gate) })
	}
	var stop atomic.Bool
	queries := r.queries()
	panics := make(chan error, 3)
	ready := make(chan struct{}, cap(panics))
	for first := range cap(panics) {
		wg.Go(func() {
			for i := first; !stop.Load(); i++ {
				if i == first {
					ready <- struct{}{}
				}
				// Any answer or error is allowed; only a panic is a fault.
				_, _, err := s.ask(queries[i%len(queries)], s.index, s.time)
				if errors.Is(err, script.ErrPanicked) {
					panics <- err
					return
				}
			}
		})
	}
	for range cap(ready) {
		<-ready
	}
	stop.Store(true)
	if err := s.close(); err != nil {
		return err
	}
	gate.open()
	return allReturn(r, &wg, panics)
}

func allReturn(r *rig, wg *sync.WaitGroup, panics <-chan error) error {
	ended := make(chan struct{})
	go func() {
		wg.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(r.o.Timeout):
		return errors.New("a Query or WriteTo does not return after Close")
	}
	select {
	case err := <-panics:
		return err
	default:
		return nil
	}
}
