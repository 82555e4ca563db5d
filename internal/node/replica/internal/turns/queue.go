package turns

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica/internal/slowdisk"
)

const (
	// A group is heavy while it is heavyBytes ahead of heavyBytesPerSec. So a group that turns have
	// slowed to that rate takes no more of them. backlogBytesMax limits how long a group stays heavy.
	heavyBytesPerSec, heavyBytes, backlogBytesMax = 8 << 20, 2 << 20, 8 << 20
	// busyWithin is the longest time between two commits of a busy group, apart from the delay that heavy
	// groups cause.
	busyWithin = 250 * time.Millisecond
	// turnLength is how long a leader proposes in one turn. With less, the engine's pipeline would be
	// empty too often.
	turnLength = 100 * time.Millisecond
	// A turn proposes in steps. Given all held commands at once, raft takes twice as long.
	stepBytes, stepsInFlight = 512 << 10, 6
	// turnMax is how long the outcomes of a turn are waited for. A turn earns at most pauseMax of pause.
	turnMax, pauseMax = 2 * time.Second, 250 * time.Millisecond
	// pauseSteps is how often a pause looks at the neighbours.
	pauseSteps = 8
)

// Neighbours is what the replicas of one node know of each other's load.
type Neighbours struct {
	since time.Time
	// busyAt is the newest commit of a group that is busy and not heavy, and heavyAt that of a heavy
	// group. Both are results of the method "now".
	busyAt, heavyAt atomic.Int64
	usedAt          atomic.Int64 // likewise; see idle.go
	inFlight        atomic.Int64 // the sum of that field of all queues
	// delay is how long a recent proposal of a heavy group has taken. The others wait about as long.
	delay    atomic.Int64
	slowDisk atomic.Pointer[slowdisk.Pacer] // made at its first use
}

// SlowDisk returns the node's pacer of handovers. It is no method, because Neighbours is public.
func SlowDisk(n *Neighbours) *slowdisk.Pacer {
	if n.slowDisk.Load() == nil {
		n.slowDisk.CompareAndSwap(nil, new(slowdisk.Pacer))
	}
	return n.slowDisk.Load()
}

// NewNeighbours returns the value for all replicas of a node.
func NewNeighbours() *Neighbours {
	return &Neighbours{since: time.Now().Add(-time.Hour)} // so that the time 0 is long ago
}

func (n *Neighbours) now() time.Duration { return time.Since(n.since) }

func (n *Neighbours) busyWithin() time.Duration { return busyWithin + 2*time.Duration(n.delay.Load()) }

// load is how much a group has committed of late.
type load struct {
	at      time.Duration // of the newest commit
	backlog float64       // bytes ahead of heavyBytesPerSec at that time
}

func (l load) backlogAt(now time.Duration) float64 {
	return max(0, l.backlog-(now-l.at).Seconds()*heavyBytesPerSec)
}

func (l load) isHeavy(now time.Duration) bool { return l.backlogAt(now) > heavyBytes }

// add returns the load after a further commit.
func (l load) add(now time.Duration, bytes int) load {
	return load{now, min(l.backlogAt(now)+float64(bytes), backlogBytesMax)}
}

// pause is the wait of a heavy group after a turn.
type pause struct {
	turn, began time.Duration // how long the turn took, and when it ended
	at          time.Duration // when the pause was last looked at
	given       time.Duration // the time so far in which no heavy group has committed
}

// advance returns the pause at a later time, and whether it is over. It is over when the busy groups have
// had as much time to themselves as the turn took, or have fallen silent. It is also over after a while,
// because another heavy group may never pause.
func (p pause) advance(now, busyAt, heavyAt time.Duration) (next pause, over bool) {
	if heavyAt <= p.at {
		p.given += now - p.at
	}
	p.at = now
	heard := max(p.began, busyAt)
	silent := now-max(heard, heavyAt) >= p.turn/4 || now-heard >= p.turn
	return p, p.given >= p.turn || silent || now-p.began >= 4*p.turn
}

// Config is what a Queue needs of its replica.
type Config struct {
	Node *Neighbours
	// Engine gets the proposals, and must not block.
	Engine func([]engine.Proposal)
	// KeepAwaited removes the proposals whose callers have given up. The others are at most AwaitedMax, with at most
	// AwaitedBytesMax bytes.
	KeepAwaited                 func([]engine.Proposal) []engine.Proposal
	AwaitedMax, AwaitedBytesMax int
}

// Queue passes a group's proposals to its engine: at once, or in turns.
//
// Invariants:
//   - While "holding" is true, one goroutine runs the method "take", and only it proposes.
//   - The field "held" is empty unless "holding" is true.
type Queue struct {
	ctx     context.Context
	cfg     Config
	settled chan struct{} // capacity 1; wakes the method "take" when inFlight or "follows" changes

	mu        sync.Mutex
	load      load
	noticed   time.Duration // a Neighbours.busyAt up to this time is this group's own, or has had its pause
	heavyAt   time.Duration // what this group has last stored in Neighbours.heavyAt
	rivalAt   time.Duration // the newest commit of another heavy group that this one has seen
	inFlight  int           // proposals that the engine has, without an outcome
	timedAt   time.Duration // when the proposal was made that measures Neighbours.delay
	timedIn   int           // outcomes until that proposal's; 0 or less if none is measured
	follows   bool          // the replica does not lead
	holding   bool
	held      []engine.Proposal
	heldBytes int
}

// New returns a queue that waits for nothing once ctx has ended.
func New(ctx context.Context, c Config) *Queue {
	return &Queue{ctx: ctx, cfg: c, settled: make(chan struct{}, 1)}
}

// Committed records the entries that the group has committed, on any replica.
func (t *Queue) Committed(entries []engine.Entry) {
	bytes := 0
	for i := range entries {
		if entries[i].Kind == engine.KindCommand {
			bytes += len(entries[i].Data)
		}
	}
	if bytes == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.cfg.Node.now()
	t.cfg.Node.noteUse(now)
	busy := now-t.load.at < t.cfg.Node.busyWithin()
	if t.load = t.load.add(now, bytes); t.load.isHeavy(now) {
		if last := time.Duration(t.cfg.Node.heavyAt.Swap(int64(now))); last != t.heavyAt {
			t.rivalAt = last
		}
		t.heavyAt = now
	} else if busy {
		t.noticed = now
		t.cfg.Node.busyAt.Store(int64(now))
	}
}

// proposed records that the engine gets n proposals. The caller holds mu.
func (t *Queue) proposed(n int) {
	t.inFlight += n
	t.cfg.Node.inFlight.Add(int64(n))
	if t.timedIn <= 0 && t.load.backlog > heavyBytes {
		t.timedAt, t.timedIn = t.cfg.Node.now(), t.inFlight
	}
}

// Resolved records that the engine has reported n outcomes.
func (t *Queue) Resolved(n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timedIn > 0 {
		if t.timedIn -= n; t.timedIn <= 0 {
			t.cfg.Node.delay.Store(int64(t.cfg.Node.now() - t.timedAt))
		}
	}
	t.inFlight -= n
	t.cfg.Node.inFlight.Add(int64(-n))
	t.wake()
}

// SetLeads records whether the replica leads. If it does not, the engine refuses the held proposals at
// once. Otherwise the later commands of their streams would reach the next leader long before them.
func (t *Queue) SetLeads(leads bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.follows = !leads
	t.wake()
}

// wake must be called with mu held.
func (t *Queue) wake() {
	if t.holding {
		notify.Poke(t.settled)
	}
}

// duty is what a group owes to its neighbours.
type duty uint8

const (
	owesNothing duty = iota // the group is not heavy, is alone, or is led elsewhere
	owesSteps               // a neighbour is heavy too
	owesPauses              // a neighbour is busy and not heavy
)

// duty returns what the group owes now. The caller holds mu.
func (t *Queue) duty() duty {
	if t.follows || t.load.backlog <= heavyBytes {
		return owesNothing // without a look at the clock
	}
	switch now, busyAt := t.cfg.Node.now(), time.Duration(t.cfg.Node.busyAt.Load()); {
	case !t.load.isHeavy(now):
		return owesNothing
	case busyAt > t.noticed && now-busyAt < busyWithin:
		return owesPauses
	case now-t.rivalAt < t.cfg.Node.busyWithin():
		return owesSteps
	}
	return owesNothing
}

// Propose does not block.
func (t *Queue) Propose(batch []engine.Proposal) {
	t.mu.Lock()
	owed := t.duty()
	if !t.holding && owed == owesNothing {
		t.proposed(len(batch))
		t.mu.Unlock()
		t.cfg.Engine(batch)
		return
	}
	defer t.mu.Unlock()
	t.held = append(t.held, batch...)
	t.heldBytes += proposalBytes(batch)
	// The proposals whose callers wait are limited. The others need not be proposed.
	if len(t.held) > 2*t.cfg.AwaitedMax || t.heldBytes > 2*t.cfg.AwaitedBytesMax {
		t.held = t.cfg.KeepAwaited(t.held)
		t.heldBytes = proposalBytes(t.held)
	}
	if !t.holding {
		t.holding = true
		go t.take(owed == owesPauses && t.inFlight > 0)
	}
}

func proposalBytes(batch []engine.Proposal) (n int) {
	for i := range batch {
		n += len(batch[i].Data)
	}
	return n
}

// take takes turns until no proposal is held. If "begun" is true, the proposals that the engine has
// already count as the first turn.
func (t *Queue) take(begun bool) {
	if begun {
		t.endTurn(t.cfg.Node.now())
	}
	for {
		began := t.cfg.Node.now()
		t.mu.Lock()
		if len(t.held) == 0 {
			t.holding, t.held = false, nil
			t.mu.Unlock()
			return
		}
		owed := t.duty()
		t.mu.Unlock()
		if owed == owesNothing {
			t.pass(math.MaxInt)
			continue
		}
		for t.cfg.Node.now()-began < turnLength {
			n, bytes := t.pass(stepBytes)
			if n == 0 {
				break
			}
			t.awaitOutcomes((stepsInFlight-1)*max(n, n*stepBytes/bytes), began) // by their number, if the others are like these
		}
		if owed == owesPauses {
			t.endTurn(began)
		}
	}
}

// pass gives held proposals to the engine until they have the wanted bytes. It returns their number and size.
func (t *Queue) pass(wanted int) (n, bytes int) {
	t.mu.Lock()
	for ; n < len(t.held) && bytes < wanted; n++ {
		bytes += len(t.held[n].Data)
	}
	batch := slices.Clone(t.held[:n])
	t.held = slices.Delete(t.held, 0, n)
	t.heldBytes -= bytes
	t.proposed(n)
	t.mu.Unlock()
	if n > 0 {
		t.cfg.Engine(batch)
	}
	return n, bytes
}

// awaitOutcomes waits until the engine has at most n proposals, the turn has lasted turnMax, or the replica
// does not lead.
func (t *Queue) awaitOutcomes(n int, began time.Duration) {
	timeout := time.NewTimer(began + turnMax - t.cfg.Node.now())
	defer timeout.Stop()
	for {
		t.mu.Lock()
		few := t.inFlight <= n || t.follows
		t.mu.Unlock()
		if few {
			return
		}
		select {
		case <-t.settled:
		case <-timeout.C:
			return
		case <-t.ctx.Done():
			return
		}
	}
}

// endTurn waits for the end of a turn, and then for the end of its pause.
func (t *Queue) endTurn(began time.Duration) {
	t.awaitOutcomes(0, began)
	ended := t.cfg.Node.now()
	t.mu.Lock()
	t.noticed = ended
	t.mu.Unlock()
	p := pause{turn: min(ended-began, pauseMax), began: ended, at: ended}
	for over := false; !over && !t.isFollowing(); {
		select {
		case <-time.After(p.turn / pauseSteps):
		case <-t.settled:
		case <-t.ctx.Done():
			return
		}
		p, over = p.advance(t.cfg.Node.now(), time.Duration(t.cfg.Node.busyAt.Load()), time.Duration(t.cfg.Node.heavyAt.Load()))
	}
}

func (t *Queue) isFollowing() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.follows
}
