package fsmtest

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
)

func checkOpen(r *rig) error {
	two, err := r.startMany(2)
	if err != nil {
		return err
	}
	a, b := two[0].opened, two[1].opened
	if a.Host != nil || b.Host != nil {
		return errors.New("a new machine returns Host bytes: the factory must return empty machines")
	}
	if a.Name != b.Name || a.Version != b.Version || a.Capabilities != b.Capabilities {
		return fmt.Errorf("one machine returns %+v, another %+v", a, b)
	}
	return nil
}

func checkDeterministic(r *rig) error {
	two, err := r.startMany(2)
	if err != nil {
		return err
	}
	batches := r.split(r.load(), usualBatch)
	looks := 4
	if len(batches) < 100 { // the state is small, and so is the chance that one look finds a map in another order
		looks = 32
	}
	for i, b := range batches {
		if err := sameApply(b, two[0], two[1]); err != nil {
			return err
		}
		if i%(len(batches)/looks+1) != 0 && i != len(batches)-1 {
			continue
		}
		if err := r.compareStates(two[0], two[1]); err != nil {
			return fmt.Errorf("after command %d: %w", two[0].index, err)
		}
	}
	return nil
}

// sameApply applies one batch to both machines and compares the results.
func sameApply(batch []fsm.Entry, a, b *subject) error {
	fromA, err := a.apply(batch)
	if err != nil {
		return err
	}
	fromB, err := b.apply(batch)
	if err != nil {
		return err
	}
	atEnd := func(i int) bool { return a.opened.Capabilities.Ticks && i == len(batch)-1 }
	return sameAnswers(batch, fromA, fromB, atEnd)
}

func checkBatches(r *rig) error {
	three, err := r.startMany(3)
	if err != nil {
		return err
	}
	entries := r.load()
	single, err := three[0].applyAll(r.split(entries, 1))
	if err != nil {
		return err
	}
	for i, cut := range [][][]fsm.Entry{r.split(entries, usualBatch), {entries}} {
		s := three[i+1]
		ends := map[int]bool{}
		n := 0
		for _, b := range cut {
			n += len(b)
			ends[n-1] = s.opened.Capabilities.Ticks
		}
		batched, err := s.applyAll(cut)
		if err != nil {
			return err
		}
		if err := sameAnswers(entries, single, batched, func(i int) bool { return ends[i] }); err != nil {
			return fmt.Errorf("alone and in a batch: %w", err)
		}
		if err := r.compareStates(three[0], s); err != nil {
			return fmt.Errorf("after the same commands alone and in batches: %w", err)
		}
	}
	return nil
}

func checkKeepsNoData(r *rig) error {
	two, err := r.startMany(2)
	if err != nil {
		return err
	}
	two[1].overwrites = true
	for _, b := range r.split(r.load(), usualBatch) {
		if err := sameApply(b, two[0], two[1]); err != nil {
			return fmt.Errorf("after the bytes of earlier commands were overwritten: %w", err)
		}
	}
	if err := r.compareStates(two[0], two[1]); err != nil {
		return fmt.Errorf("after the bytes of all commands were overwritten: %w", err)
	}
	return nil
}

// observed holds bytes that a machine returned, and a copy made when it returned them.
type observed struct {
	what      string
	now, then []byte
}

// standing holds the results of a machine's last Apply, and a copy made when it returned them.
type standing struct {
	batch string
	now   []fsm.Result
	then  []answer
}

func (s *standing) unchanged() error {
	for i, now := range copied(s.now) {
		if err := same(s.then[i], now, false); err != nil {
			return fmt.Errorf("result %d of %s differs from what it was: %w", i+1, s.batch, err)
		}
	}
	return nil
}

// replace is called when the next Apply has returned.
func (s *standing) replace(batch string, results []fsm.Result) error {
	err := s.unchanged()
	*s = standing{batch, results, copied(results)}
	return err
}

func checkResultsStand(r *rig) error {
	s, err := r.start()
	if err != nil {
		return err
	}
	s.standing = new(standing)
	var answers []observed
	queries := r.queries()
	for i, b := range r.split(r.load(), usualBatch) {
		if _, err := s.apply(b); err != nil {
			return err
		}
		a, _, err := s.ask(queries[i%len(queries)], s.index, s.time)
		if err != nil {
			return err
		}
		answers = append(answers, observed{fmt.Sprintf("the answer to a query after command %d", s.index), a.value, bytes.Clone(a.value)})
		if _, err := s.snapshot(); err != nil {
			return err
		}
		if err := s.standing.unchanged(); err != nil {
			return fmt.Errorf("after a query and a snapshot: %w", err)
		}
	}
	return unchanged(answers)
}

func unchanged(all []observed) error {
	for _, x := range all {
		if !bytes.Equal(x.now, x.then) {
			return fmt.Errorf("%s was %s and is now %s", x.what, script.Shown(x.then), script.Shown(x.now))
		}
	}
	return nil
}

func checkSizes(r *rig) error {
	two, err := r.startMany(2)
	if err != nil {
		return err
	}
	usual := r.commands(streamCommands, 4)
	large := make([]byte, r.o.LargeBytes)
	sizes := [][]byte{nil, {0}, large, bytes.Repeat([]byte{0xff}, r.o.LargeBytes), bytes.Repeat([]byte("a "), r.o.LargeBytes/2)}
	for _, u := range usual {
		sizes = append(sizes, u, append(bytes.Clone(u), large...), nil)
	}
	for _, b := range r.split(r.entries(two[0], sizes), 3) {
		fromA, err := two[0].apply(b)
		if err != nil {
			return err
		}
		fromB, err := two[1].apply(withEmpty(b))
		if err != nil {
			return err
		}
		if err := sameAnswers(b, fromA, fromB, nil); err != nil {
			return fmt.Errorf("nil and empty Data are the same command: %w", err)
		}
	}
	return r.compareStates(two[0], two[1])
}

// withEmpty returns b with empty Data in place of nil. To hosts, nil and empty are the same,
// so one replica may get nil and another an empty slice.
func withEmpty(b []fsm.Entry) []fsm.Entry {
	b = append([]fsm.Entry(nil), b...)
	for i := range b {
		if b[i].Data == nil {
			b[i].Data = []byte{}
		}
	}
	return b
}

func checkRandomBytes(r *rig) error {
	two, err := r.startMany(2)
	if err != nil {
		return err
	}
	random := r.random(streamBytes)
	var commands [][]byte
	for _, c := range r.commands(streamCommands, r.o.Commands/2) {
		commands = append(commands, c, Mutated(random, c), RandomBytes(random, 200))
	}
	for _, b := range r.split(r.entries(two[0], commands), usualBatch) {
		if err := sameApply(b, two[0], two[1]); err != nil {
			return err
		}
	}
	for _, q := range r.queries() {
		for _, q := range [][]byte{nil, Mutated(random, q), RandomBytes(random, 200)} {
			if _, _, err := two[0].ask(q, two[0].index, two[0].time); err != nil {
				return fmt.Errorf("query %s: %w", script.Shown(q), err)
			}
		}
	}
	return r.compareStates(two[0], two[1])
}
