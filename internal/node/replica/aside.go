package replica

import (
	"io"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// A replica that stands aside has closed its machine, to spare its node's memory. Its engine goes on storing
// and voting, as it does beside a machine that was lost. The node decides when (framework/internal/suspender).

// CanStandAside reports whether the replica stops growing in memory without its machine. A log in memory would
// go on growing, and a replica that dropped it could not vote.
func (g *Group) CanStandAside() bool { return !g.consensus.volatile() }

// asideRequests says who wants the machine closed. It starts again when nobody does.
type asideRequests struct {
	mu              sync.Mutex
	byNode, byTrial bool
}

// set changes one of the fields.
func (r *asideRequests) set(s *shared, field *bool, to bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	*field = to
	if r.byNode || r.byTrial {
		s.handle.On(life.AskedAside)
	} else {
		s.handle.On(life.AskedBack)
	}
	s.queue.Notify()
}

// StandAside closes the machine after its present batch, also one that is loading. It does not wait.
func (g *Group) StandAside() { g.aside.set(g.a.shared, &g.aside.byNode, true) }

// ComeBack starts a machine again after StandAside. It does not wait.
func (g *Group) ComeBack() { g.aside.set(g.a.shared, &g.aside.byNode, false) }

// StandsAside reports whether StandAside was called, and ComeBack not since. It is also true while TryStaged suspends the machine.
func (g *Group) StandsAside() bool { return g.a.life().MustStandAside() }

// standAside is called whenever the applier wakes while the replica must stand aside.
func (a *applier) standAside() {
	if a.machine == nil && a.life().StandsAside() {
		a.sendCallersAway() // those that have come since
		return
	}
	a.closeMachine(toSpare, nil)
}

// sendCallersAway fails those who wait for a machine that will not come.
func (a *applier) sendCallersAway() {
	if a.pending.Len() > 0 {
		a.pending.FailAll(engine.ErrMaybe.Because("the command may have happened: %s", life.ErrAside))
	}
	a.progress.Interrupt(life.ErrAskAnother)
}

// unlessAside ends the restore of a snapshot when the replica stands aside, or when a playback has ended.
type unlessAside struct {
	io.Reader
	replica *shared
}

func (r unlessAside) Read(p []byte) (int, error) {
	if r.replica.life().MustStandAside() {
		return 0, life.ErrAside
	}
	if r.replica.isPlayback() && r.replica.ctx.Err() != nil {
		return 0, r.replica.ctx.Err()
	}
	return r.Reader.Read(p)
}
