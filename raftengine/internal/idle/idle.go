// Package idle makes idle raft groups cheap. The heartbeats of all groups of two nodes share one
// connection. While a group is idle, the leader's node answers them for the followers, and raft's
// timers are made to fire seldom and together. None of this is needed for correctness. The package
// carries no entries and no votes.
//
// Read idle.go first: what a replica calls, and what it must tell. Then hub.go and link.go (the shared
// connections), standing.go (heartbeats that need no repetition), pace.go (the timers),
// ended.go (a leader whose process has ended), silent.go (one that is not heard) and questions.go (reads at followers).
package idle

import (
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// Replica is what a Group must know of its replica. Any goroutine may call the methods. Only
// AwaitStorage blocks.
type Replica interface {
	Responder
	// LedTerm returns the term in which the replica leads, or 0.
	LedTerm() uint64
	// Changed returns a channel that is closed when LedTerm may have changed.
	Changed() <-chan struct{}
	// IsTransferring reports whether the replica is handing its leadership over.
	IsTransferring() bool
	// Followers counts the other members of the group.
	Followers() int
	// IsUpToDate reports whether a follower has confirmed, in the given term, that it holds all entries
	// and knows that they are committed.
	IsUpToDate(id raft.ServerID, term uint64) bool
	// NoteSilent records that a heartbeat to a follower waits for a connection.
	NoteSilent(id raft.ServerID)
	// LeaderEnded tells a follower that its leader's process has ended.
	LeaderEnded(Vacancy)
	// StorageHangs reports whether a storage call hangs. The replica must then send nothing.
	StorageHangs() bool
	// AwaitStorage waits while StorageHangs. It returns an error if the replica stops meanwhile.
	AwaitStorage() error
	// ReadRound returns the number of the newest round of reads, and ReadWaits whether that round
	// still waits for answers to heartbeats.
	ReadRound() uint64
	ReadWaits() bool
}

// Group carries the heartbeats of one replica, and steers the timers of its raft.
//
// A nil Group leaves raft alone. All methods may be called on it, except those for the heartbeats that
// it would send: Send, Ask, AnswerFromStanding and CountStanding.
type Group struct {
	replica Replica
	hub     *hub
	group   engine.GroupIdentity
	closed  chan struct{}
	// heartbeat is raft's heartbeat timeout. gatherFor is how long a heartbeat may wait to share a frame
	// with heartbeats of other groups. patience is how long the answer to a heartbeat may take before the
	// connection is replaced. The method "beat" is called every beatEvery (pace.go).
	heartbeat, gatherFor, patience, beatEvery time.Duration

	// raftHandler is the handler of the running raft, which answers heartbeats.
	raftHandler atomic.Pointer[heartbeatHandler]
	// received is the leader's standing heartbeat, if there is one. endedByLeader is the last
	// standing heartbeat that the leader has ended (standing.go).
	received, endedByLeader atomic.Pointer[receivedStanding]
	// lastLeader is the sender of the last heartbeat that raft has accepted (ended.go).
	lastLeader atomic.Pointer[leadership]
	// lapsedContact is LeaderContact when a standing heartbeat was last missed, and timeout is the last
	// time that a leader was given up (silent.go).
	lapsedContact moment
	timeout       atomic.Pointer[Timeout]

	mu   sync.Mutex
	sent map[raft.ServerID]*standing // the newest standing heartbeat to each follower

	raft         atomic.Pointer[raft.Raft] // replaced only under pacing
	pacing       sync.Mutex                // guards the next six fields
	timeouts     raft.ReloadableConfig     // the timeouts with which raft was started
	stretched    bool                      // raft was given longer timeouts
	factor       time.Duration             // by which raft's timeouts are multiplied
	extraTimeout time.Duration             // added to raft's timeouts while this replica leads
	holdWanted   bool                      // the argument of HoldElectionTimer
	held         bool                      // raft was given heldTimeout

	// Only hub.pace and the method "beat", which it calls, use the following fields.
	due         time.Time // when beat is due next
	steadyBeats uint      // number of calls in a row at which every follower had a standing heartbeat
	missedBeats uint      // number of calls in a row at which a follower had none
	wasLeader   bool
	checkedBeat *receivedStanding // the leader's standing heartbeat when the method "beat" last checked everything
	skipped     int               // how many calls of "beat" in a row have skipped these checks, because nothing had changed
	waitUntil   time.Time         // for a leader whose standing heartbeat was missed
}

// Group.gatherFor and Group.patience are the heartbeat timeout divided by these numbers.
const gatherShare, patienceShare = 100, 8

// Join adds a replica to those of its node. The parameter "heartbeat" is raft's heartbeat timeout.
func Join(r Replica, group engine.GroupIdentity, streams engine.Streams, heartbeat time.Duration, log *slog.Logger) *Group {
	g := &Group{
		replica: r, group: group, closed: make(chan struct{}), sent: map[raft.ServerID]*standing{},
		heartbeat: heartbeat, gatherFor: heartbeat / gatherShare, patience: heartbeat / patienceShare, beatEvery: heartbeat / beatsPerTimeout,
	}
	g.hub = joinHub(g, streams, log)
	return g
}

// Close ends the replica's heartbeats, and the calls of Send. It must be called once.
func (g *Group) Close() {
	if g == nil {
		return
	}
	close(g.closed)
	g.endSent()
	g.hub.eachLink(g.endAllSent)
	g.endReceived()
	g.hub.leave(g)
}

// SetHandler is called at each start of raft, with the function that answers the leader's heartbeats.
func (g *Group) SetHandler(answer func(raft.RPC)) {
	if g == nil {
		return
	}
	g.raftHandler.Store(&heartbeatHandler{answer: answer, run: rand.Uint64()})
	g.endReceived()
}

// Send sends a heartbeat and waits for the answer. It returns the round of reads that the answer
// confirms, and a number that changes when the follower's raft restarts. After ErrOwnConnection, the
// caller must send the heartbeat itself.
func (g *Group) Send(id raft.ServerID, to raft.ServerAddress, term uint64, resp *raft.AppendEntriesResponse) (round, run uint64, err error) {
	kind := beatOnce
	if g.isIdle(id, term) {
		kind = beatStanding
	}
	c, err := g.hub.link(engine.NodeID(to)).ask(g, term, kind)
	if err != nil {
		return 0, 0, err
	}
	if g.setStanding(id, c.standing); g.replica.LedTerm() != term {
		g.endSent()
	}
	*resp = raft.AppendEntriesResponse{Term: c.answer.term, LastLog: c.answer.last, Success: c.answer.success}
	return c.round, c.answer.run, nil
}

// Probe sends a heartbeat at once, if there is a connection, and does not wait for the answer. The function
// "then" learns whether the follower has accepted the heartbeat, and which round of reads that confirms. It
// must not block, and must not call this package.
func (g *Group) Probe(to raft.ServerAddress, term uint64, then func(round uint64, ok bool)) {
	var c *linkConn
	if g != nil {
		c = g.hub.link(engine.NodeID(to)).current()
	}
	if c == nil {
		then(0, false)
		return
	}
	x := &call{g: g, heartbeat: heartbeat{group: g.group.ID, incarnation: g.group.Incarnation, term: term}}
	x.ended = func() { then(x.round, x.err == nil && x.answer.success && x.answer.term == term) }
	if c.register(x, probesMax) != nil {
		then(0, false)
		return
	}
	c.out.add(x, 0)
}

// probesMax is the number of unanswered heartbeats at which a connection takes no more from Probe.
const probesMax = 4096

// Flush sends at once the heartbeats that wait to share a frame.
func (g *Group) Flush() {
	if g != nil {
		g.hub.flush()
	}
}
