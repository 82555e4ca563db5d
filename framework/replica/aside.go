package replica

import (
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// A replica that stands aside has closed its machine, to spare its node's memory. Its engine goes on storing
// and voting, as it does beside a machine that was lost. The node decides when (framework/node_aside.go).

var (
	errAside = errors.New("the replica stands aside until its node has the memory for the group's state")
	// errAskAnother has a code with which nodes and clients turn to another replica.
	errAskAnother = engine.ErrNotLeader.Because("%s", errAside)
)

// CanStandAside reports whether the replica stops growing in memory without its machine. A log in memory would
// go on growing, and a replica that dropped it could not vote.
func (g *Group) CanStandAside() bool { return !g.consensus.volatile() }

// StandAside closes the machine after its present batch, also one that is loading. It does not wait.
func (g *Group) StandAside() {
	g.a.aside.Store(true)
	g.a.ring.notify()
}

// ComeBack starts a machine again after StandAside. It does not wait.
func (g *Group) ComeBack() {
	g.a.aside.Store(false)
	g.a.ring.notify()
}

// StandsAside reports whether StandAside was called, and ComeBack not since.
func (g *Group) StandsAside() bool { return g.a.aside.Load() }

// standAside closes the machine, and sends those who wait for it away.
func (a *applier) standAside() {
	if a.machine != nil || !a.state.closedAside() {
		a.state.set(phaseDown, errAside)
		a.closeMachine()
		a.reloadAt, a.runningSince = time.Time{}, time.Time{}
		a.lacksState.Store(false)
		a.ring.fallBehind()
		a.changed()
	}
	if a.pending.waiting() > 0 {
		a.pending.failAll(engine.ErrMaybe.Because("the command may have happened: %s", errAside))
	}
	a.progress.interrupt(errAskAnother)
}

func (s *machineState) closedAside() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.aside && s.now == phaseDown
}

// unlessAside ends the restore of a snapshot when the replica stands aside.
type unlessAside struct {
	io.Reader
	aside *atomic.Bool
}

func (r unlessAside) Read(p []byte) (int, error) {
	if r.aside.Load() {
		return 0, errAside
	}
	return r.Reader.Read(p)
}
