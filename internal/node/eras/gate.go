package eras

import (
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
)

// gate holds proposals back while the leader seals its era. Nothing depends on it but speed: a proposal
// that follows the seal is void, and its client must send it again. The host bounds how many can wait.
type gate struct {
	mu      sync.Mutex
	closed  bool
	held    []engine.Proposal
	passing sync.WaitGroup
}

// enter reports whether a batch may pass now. If so, the caller must leave.
func (g *gate) enter(batch []engine.Proposal) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		g.held = append(g.held, batch...)
		return false
	}
	g.passing.Add(1)
	return true
}

func (g *gate) leave() { g.passing.Done() }

// close returns when no batch passes any more.
func (g *gate) close() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	g.passing.Wait()
}

// open gives the held proposals to a function, before any later one can pass.
func (g *gate) open(propose func([]engine.Proposal)) {
	for {
		g.mu.Lock()
		held := g.held
		g.held, g.closed = nil, len(held) > 0
		g.mu.Unlock()
		if len(held) == 0 {
			return
		}
		propose(held)
	}
}
