package replica

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// freshness decides whether a replica may serve the reads that no quorum confirms. It is safe for concurrent use.
//
// A replica starts from its snapshot, or from nothing, and its engine cannot tell how much is missing. But a leader's log has
// every committed entry. So the replica has caught up once it has applied as far as some leader's log went after the start.
// That leader's commit position would not do, because it is too low just after an election. The end of its log may never be
// committed, so each new leader is asked again.
//
// A replica that restarts during a switch of engines begins in the old engine, which may elect a leader again. If that
// leader's log turns out to be sealed, its end does not count: the group has gone on in the new engine.
type freshness struct {
	*member
	leaderLoop *leaderLoop
	caughtUp   atomic.Bool // never reset

	mu         sync.Mutex
	known      bool            // a leader has been seen
	term       engine.Term     // of the last one
	target     engine.Position // the lowest end of their logs
	targetTerm engine.Term     // of the leader whose log that is
	haltedAt   engine.Position // where the last one was halted, or 0
}

// The pause between two looks at the leader doubles within these bounds.
const (
	freshnessPauseMin = 10 * time.Millisecond
	freshnessPauseMax = time.Second
)

// These errors have a code with which nodes and clients turn to another replica.
var (
	errCatchingUp = engine.ErrNotLeader.Because("the replica has not caught up with a leader since it started: " +
		"retry, and if this lasts see 'diarchy status'")
	errNewLeader = engine.ErrNotLeader.Because("the new leader has not applied its predecessors' commands yet: retry")
)

// run learns the target without waiting for a read, which may come only when the leader is gone.
func (f *freshness) run(ctx context.Context) {
	for pause := freshnessPauseMin; ; {
		changed := f.consensus.changed()
		s := f.consensus.status()
		f.askLeader(ctx, &s)
		if f.hasCaughtUp() {
			return
		}
		var again <-chan time.Time
		if s.Leader != "" {
			again = time.After(pause)
		}
		select {
		case <-changed:
			pause = freshnessPauseMin
		case <-again:
			pause = min(2*pause, freshnessPauseMax)
		case <-ctx.Done():
			return
		}
	}
}

func (f *freshness) askLeader(ctx context.Context, s *engine.Status) {
	f.mu.Lock()
	asked := f.hasTarget() && f.term >= s.Term && f.haltedAt == f.ownHalt()
	f.mu.Unlock()
	if asked || s.Leader == "" || s.Leader == f.cfg.Self || f.cfg.FreshPeerState == nil {
		return
	}
	leader, ok := f.cfg.FreshPeerState(ctx, s.Leader)
	if !ok || leader.Role != engine.RoleLeader.String() || leader.Term < s.Term {
		return
	}
	var haltedAt engine.Position
	if h := leader.Machine.Halted; h != nil {
		haltedAt = h.Position
	}
	f.noteLeader(leader.Term, leader.Last, haltedAt)
}

func (f *freshness) noteLeader(term engine.Term, last, haltedAt engine.Position) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.hasTarget() || last < f.target {
		f.target, f.targetTerm = last, term
	}
	f.known, f.term, f.haltedAt = true, term, haltedAt
}

// hasTarget reports whether the target counts. Ask after reading the progress, which may have just reached a seal.
// The caller holds mu.
func (f *freshness) hasTarget() bool { return f.known && !f.consensus.isSealed(f.targetTerm) }

// ownHalt returns the position before which this replica's state machine stands halted, or 0.
func (f *freshness) ownHalt() engine.Position {
	if l := f.life(); l.Phase() == life.Halted && l.Halt() != nil {
		return l.Halt().Position
	}
	return 0
}

func (f *freshness) hasCaughtUp() bool {
	if f.caughtUp.Load() {
		return true
	}
	switch s, l := f.leaderLoop.current(); {
	case l != nil:
		f.noteLeader(s.Term, l.inherited, f.ownHalt())
	case s.Leader != "" && f.cfg.FreshPeerState == nil: // without a node, the replica knows only its own log
		f.noteLeader(s.Term, s.Last, f.ownHalt())
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.progress.Position() >= f.target && f.hasTarget() && !f.awaitsRestore() {
		f.caughtUp.Store(true)
	}
	return f.caughtUp.Load()
}

// servesStale reports whether the replica has caught up, or has come as far as its halted group can.
func (f *freshness) servesStale() bool {
	if f.hasCaughtUp() {
		return true
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.haltedAt != 0 && f.haltedAt == f.ownHalt()
}

// lacksInherited reports whether a leader has yet to apply entries that its predecessors may have acknowledged.
// The leader of a sealed log never gets them all.
func (f *freshness) lacksInherited(l *leader) bool {
	return (f.progress.Position() < l.inherited || f.consensus.isSealed(l.term)) && f.ownHalt() == 0
}

// awaitInherited waits until lacksInherited is false, or the term has ended. The leader may be nil.
func (f *freshness) awaitInherited(ctx context.Context, l *leader) error {
	if l == nil || !f.lacksInherited(l) {
		return nil
	}
	for f.lacksInherited(l) {
		if err := f.checkGate(life.Query); err != nil && f.handle.IsFailing(f.cfg.MachineStallAfter) {
			return err
		}
		if ctx.Err() != nil {
			return engine.ErrDeadline.Because("the new leader has not applied its log in time: %v", ctx.Err())
		}
		if l.hasEnded() || f.consensus.isSealed(l.term) {
			return errNewLeader
		}
		round, cancel := context.WithTimeout(ctx, leadEvery)
		err := f.progress.WaitAt(round, l.inherited)
		cancel()
		if err == engine.ErrStopped {
			return err
		}
	}
	_ = f.handle.AwaitLoaded(ctx) // the progress is published before a replay ends; if ctx ends first, the gate refuses
	return nil
}

// checkInspection returns nil when the state may be shown to an operator. Nodes send inspections to the leader.
func (f *freshness) checkInspection(ctx context.Context) error {
	_, l := f.leaderLoop.current()
	err := f.awaitInherited(ctx, l)
	if err == nil && f.awaitsRestore() {
		return errNotLoaded
	}
	return err
}

// askAsLeader is ask for leader reads, and for stale reads before the replica has caught up. Those wait on a leader, because
// no other replica is likely to be further.
func (b *readBatch) askAsLeader() {
	f := &b.g.freshness
	down := f.checkGate(life.Query)
	hasToken := func(q service.ReadQuery) bool { return q.After != service.Token{} }
	switch s, l := f.leaderLoop.current(); {
	case l == nil && b.reads[0].Consistency == service.Stale:
		b.fail(errCatchingUp)
	case l == nil:
		b.fail(NotLeader(s))
	case !f.lacksInherited(l):
		b.ask()
	case down != nil && !slices.ContainsFunc(b.reads, hasToken): // as in withoutMachine, only a token waits for a replay
		b.fail(down)
	default:
		go func() { b.askUnless(f.awaitInherited(b.ctx, l)) }()
	}
}
