package placer

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

const (
	// settleTicks is how long a node must have been up before an automatic move goes there.
	settleTicks = 10
	// retryTicks is the first backoff after a failed move.
	retryTicks = 30
	// restTicks is how long a move is left to the node that has begun it, and a repair pauses after an attempt.
	restTicks = 5
	// A failed move counts for a rebalance for at least recentFor, and for repairs and drains for rememberFor.
	recentFor   = 10 * time.Minute
	rememberFor = 24 * time.Hour
)

// A try is a move of a group to a node.
type try struct {
	group engine.UUID
	to    engine.NodeID
}

// A failure is the last failure of a try. It is zero if there was none.
type failure struct {
	at                 time.Time
	backsOff, isRecent bool
}

// past is a copy of the memory at one moment, so that choosing needs neither a lock nor a clock.
type past struct {
	overdue []engine.NodeID        // gone for ReplaceAfter
	isNew   map[engine.NodeID]bool // not up for long enough: see plan.Arrivals
	failed  map[try]failure
	running map[engine.UUID]*choice
	rests   map[engine.UUID]bool
}

// hesitation says why an automatic move does not go to a node yet, or returns "".
func (p past) hesitation(s *catalogue.State, g *catalogue.Group, id engine.NodeID) string {
	switch {
	case p.failed[try{g.ID, id}].backsOff:
		return "the last move to node " + s.NameOf(id) + " has failed, and is retried with exponential backoff"
	case p.isNew[id]:
		return "node " + s.NameOf(id) + " has not been up for long enough"
	}
	return ""
}

// memory is what a node has seen of nodes and moves. Every node keeps it, from gossip and the catalogue. So a new leader of
// the system group knows which targets have failed, and so does a drain whose last move another node has given up.
type memory struct {
	tick     time.Duration
	downtime Downtime

	mu       sync.Mutex
	arrivals plan.Arrivals
	gone     gossip.Absences
	moves    map[engine.UUID]*catalogue.Move // those of the last view
	backoff  plan.Backoff[try]
	failedAt map[try]time.Time
	running  map[engine.UUID]*choice   // what this node works on
	rests    map[engine.UUID]time.Time // until then, a group is neither repaired nor is its move taken over
}

func newMemory(tick, replaceAfter time.Duration) *memory {
	return &memory{
		tick: tick, arrivals: plan.Arrivals{Settle: settleTicks * tick, ReplaceAfter: replaceAfter},
		failedAt: map[try]time.Time{}, running: map[engine.UUID]*choice{}, rests: map[engine.UUID]time.Time{},
	}
}

// observe notes what has changed since the last view.
func (m *memory) observe(v *view.View, roster gossip.Roster, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	expired := expiredIDs(v.State) // one that returns is no new node, and has to wait
	m.arrivals.Observe(slices.Concat(slices.Collect(maps.Keys(v.Nodes)), expired), slices.Concat(roster.Unseen(), expired), now)
	m.gone = roster.Absences(m.gone, now)
	moves := map[engine.UUID]*catalogue.Move{}
	for id, g := range v.ByID {
		was, is := m.moves[id], g.Move
		same := was != nil && is != nil && was.ID == is.ID
		if was != nil && !same {
			m.note(id, was, slices.Contains(g.Placed, was.To) && !(was.Vote && slices.Contains(g.Learners, was.To)), now)
		}
		if is == nil {
			continue
		}
		if moves[id] = is; !same && m.running[id] == nil {
			m.rests[id] = now.Add(restTicks * m.tick)
		}
	}
	m.moves = moves
	maps.DeleteFunc(m.rests, func(_ engine.UUID, until time.Time) bool { return !now.Before(until) })
	maps.DeleteFunc(m.failedAt, func(_ try, at time.Time) bool { return now.Sub(at) > rememberFor })
}

// note records how a move has ended. A failure during a backoff does not double that: it is the same failure seen
// twice, or that of a repair, which does not wait.
func (m *memory) note(group engine.UUID, move *catalogue.Move, made bool, now time.Time) {
	if move.To == "" {
		return
	}
	for _, to := range move.Targets() {
		t := try{group, to}
		if made {
			m.backoff.Forgive(t)
			delete(m.failedAt, t)
		} else if m.failedAt[t] = now; !m.backoff.Waits(t, now) {
			m.backoff.Impose(t, retryTicks*m.tick, now)
		}
	}
}

func (m *memory) recall(v *view.View, roster gossip.Roster, now time.Time) past {
	m.mu.Lock()
	defer m.mu.Unlock()
	gone, counts := m.downtime.absences(now)
	if !counts { // such a node repairs nothing, and only explains what the leader does
		gone = m.gone
	}
	p := past{
		overdue: roster.Overdue(gone, now, m.arrivals.ReplaceAfter), running: maps.Clone(m.running),
		isNew: map[engine.NodeID]bool{}, failed: map[try]failure{}, rests: map[engine.UUID]bool{},
	}
	for id := range v.Nodes {
		p.isNew[id] = !m.arrivals.IsSettled(id, now)
	}
	for t, at := range m.failedAt {
		waits := m.backoff.Waits(t, now)
		p.failed[t] = failure{at: at, backsOff: waits, isRecent: waits || now.Sub(at) < recentFor}
	}
	for id := range m.rests {
		p.rests[id] = true
	}
	return p
}

func (m *memory) rest(group engine.UUID, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rests[group] = now.Add(restTicks * m.tick)
}

func (m *memory) begin(c *choice) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.running[c.Group.ID] == nil { // a drain may join a move that runs
		m.running[c.Group.ID] = c
	}
}

// end notes the outcome too, because a move can end between two views, and those below level.Moves are in none.
func (m *memory) end(c *choice, o Outcome, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.running[c.Group.ID] == c {
		delete(m.running, c.Group.ID)
	}
	if o.GivenUp || o.Begun && o.Err == nil {
		m.note(c.Group.ID, &c.Move, o.Err == nil, now)
	}
}
