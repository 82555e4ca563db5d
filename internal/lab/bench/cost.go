package bench

import (
	"context"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A Batcher is a Target that can execute several commands at once. ApplyAll returns when all
// results are known.
type Batcher interface {
	Target
	ApplyAll(commands [][]byte) error
}

// ApplyAll implements Batcher. It sends failed commands again, one at a time.
func (s *Engines) ApplyAll(commands [][]byte) error {
	e, _ := s.leader.Load().running()
	if e == nil {
		return engine.ErrNotLeader
	}
	waiting, batch := make([]*call, len(commands)), make([]engine.Proposal, len(commands))
	for i, data := range commands {
		waiting[i] = s.calls.take()
		batch[i] = waiting[i].batch[0]
		batch[i].Data = data
	}
	e.Propose(batch)
	var failed [][]byte
	for i, c := range waiting {
		if <-c.done != nil {
			failed = append(failed, commands[i])
		}
		s.calls.give(c)
	}
	return applyEach(s, failed)
}

func applyEach(t Target, commands [][]byte) error {
	for _, data := range commands {
		if err := t.Apply(data); err != nil {
			return err
		}
	}
	return nil
}

// ApplyAll implements Batcher. It sends failed commands again, one at a time.
func (g *Group) ApplyAll(commands [][]byte) error {
	cs := make([]service.Command, len(commands))
	for i := range cs {
		cs[i].Data = commands[i]
	}
	var all sync.WaitGroup
	all.Add(len(cs))
	refused := make([]bool, len(cs))
	g.leader.Load().ProposeAsync(context.Background(), cs, func(i int, _ service.Receipt, err error) {
		refused[i] = err != nil
		all.Done()
	})
	all.Wait()
	var failed [][]byte
	for i, again := range refused {
		if again {
			failed = append(failed, commands[i])
		}
	}
	return applyEach(g, failed)
}
