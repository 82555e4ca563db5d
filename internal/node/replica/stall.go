package replica

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/health"
)

// stalls detects that this replica has stalled: it has applied nothing for GroupConfig.patience, although its leader has
// applied more. The cause does not matter. It may be in the applier, the state machine, the engine or the disk.
//
// Only the leader's word counts, because a replica cannot tell by itself: one whose log store hangs hears heartbeats and
// learns of no commit, and a command may be slow on every replica. The leader's node sends its position with the status
// requests that it makes anyway. So a replica that is not behind needs no timer and no message.
//
// It is safe for concurrent use.
type stalls struct {
	replica *shared
	found   atomic.Pointer[standstill] // the last one, or nil; it is over once the replica has moved

	mu     sync.Mutex
	timing bool // a call of conclude is due
}

// A standstill is a time in which a replica stays at one position. It is never modified.
type standstill struct {
	at    engine.Position
	since time.Time
	// excused: the replica is at work on something that is known to take long. See isExcused.
	excused bool
}

// isExcused reports whether a stall is worth waiting for. That needs a state machine that captures or loads a state.
func isExcused(lasted time.Duration, capturesOrLoads, diskHangs bool) bool {
	return capturesOrLoads && !diskHangs && lasted < health.CaptureMax
}

// refuses reports whether a wait must leave the replica. For "stays", see [Staying].
func (s *standstill) refuses(stays bool) bool { return !stays || !s.excused }

// errStalled has a code with which nodes and clients turn to another replica.
var errStalled = engine.ErrNotLeader.Because("this replica is behind its leader and applies nothing, as when its disk or state machine hangs: " +
	"use another node, and see 'diarchy status'")

// Applied returns the position up to which this replica has applied the log.
func (g *Group) Applied() engine.Position { return g.a.progress.Position() }

// NoteLeaderApplied tells a follower what [Group.Applied] has returned on its leader. It does not block. If the follower
// is behind and stays where it is, it sends those who wait for its commands, events or calls to other replicas.
func (g *Group) NoteLeaderApplied(at engine.Position) { g.stalls.noteLeader(at) }

func (s *stalls) noteLeader(applied engine.Position) {
	at := s.replica.progress.Position()
	s.mu.Lock()
	defer s.mu.Unlock()
	if at >= applied || s.timing {
		return
	}
	s.timing = true
	since := time.Now()
	time.AfterFunc(s.replica.cfg.patience(), func() { s.conclude(at, since) })
}

// conclude records a stall if the replica is still at a position where it was known to be behind.
func (s *stalls) conclude(at engine.Position, since time.Time) {
	r, before := s.replica, s.found.Load()
	var now *standstill
	if r.progress.Position() == at {
		if before != nil && before.at == at {
			since = before.since
		}
		l, call := r.handle.LifeAndCall(r.cfg.MachineStallAfter)
		diskHangs := r.cfg.Disk != nil && r.cfg.Disk().Hangs > 0
		now = &standstill{at, since, isExcused(time.Since(since), r.captures.inCall.Load() || call.Loads || l.IsLoading(), diskHangs)}
	}
	s.mu.Lock()
	s.found.Store(now)
	s.timing = false
	s.mu.Unlock()
	if now != nil && (before == nil || *before != *now) {
		r.changed()
	}
}

// check returns errStalled if a wait with this context must leave the replica.
func (s *stalls) check(ctx context.Context) error {
	if found := s.found.Load(); found != nil && found.refuses(isStaying(ctx)) && found.at == s.replica.progress.Position() {
		return errStalled
	}
	return nil
}
