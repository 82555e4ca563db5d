// Package followerread gets the read index for a follower in one round trip. It asks the leader for the index, and the
// nearest other voters for their terms. Package readquorum counts the replies, and package idle carries them.
// What a replica replies is in raftengine/read.go. docs/internals/adr/0012-reads-at-followers.md has the proof.
package followerread

import (
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/diarchy/diarchy/internal/protocol/readquorum"
	"github.com/diarchy/diarchy/raftengine/internal/idle"
	"github.com/hashicorp/raft"
)

// Group is what a replica believes about its group. Leader is empty unless the replica follows one.
type Group = readquorum.Group[raft.ServerID]

// Replica is what a Reader needs of the engine.
type Replica interface {
	Group() Group
	// KeptTerm returns a term after which the replica has voted in none, or false if it cannot know one.
	KeptTerm() (uint64, bool)
	// Ask is idle.Group.Ask.
	Ask(to raft.ServerID, q idle.Question, then func(idle.Reply, bool))
	// LearnCommit says that the log of a term's leader is committed up to an index.
	LearnCommit(leader raft.ServerID, term, index uint64)
	Position(index uint64) engine.Position
}

// HashVoters returns the number by which a leader names its voters. Their order does not matter.
func HashVoters(voters []raft.ServerID) uint64 {
	var b []byte
	for _, id := range slices.Sorted(slices.Values(voters)) {
		b = append(append(b, id...), 0)
	}
	return xxhash.Sum64(b)
}

// escalateEvery is how long the nearest voters have before the others are asked too.
const escalateEvery = 10 * time.Millisecond

// Reader runs the rounds of one replica. One goroutine calls Step and Stop, and any may call ReadIndex.
type Reader struct {
	replica Replica
	timeout time.Duration
	wake    func()
	waiting *enginekit.Reads

	rounds     readquorum.Rounds[raft.ServerID, round] // at most enginekit.ReadRoundsMax
	group      Group                                   // in which the open rounds began
	escalateAt time.Time
	timer      *time.Timer // calls wake at escalateAt; nil before the first round

	mu      sync.Mutex
	replies []reply // one for each question at most
}

type round struct {
	callers *enginekit.ReadRound
	began   time.Time
}

type reply struct {
	idle.Reply
	ok       bool
	question idle.Question
	from     raft.ServerID
	round    uint64
}

// New returns a Reader whose rounds fail after the timeout. It calls wake, which must not block, when Step is due.
func New(r Replica, timeout time.Duration, wake func()) *Reader {
	q := &Reader{replica: r, timeout: timeout, wake: wake, waiting: enginekit.NewReads(wake)}
	q.waiting.Open()
	return q
}

// ReadIndex is engine.FollowerReader.ReadIndexAtFollower, for a replica that does not lead.
func (q *Reader) ReadIndex(done func(engine.Position, error)) { q.waiting.ReadIndexAsync(done) }

// Step ends and begins rounds. Call it after each call of wake, and when the replica's term or leader has changed.
func (q *Reader) Step() {
	q.mu.Lock()
	replies := q.replies
	q.replies = nil
	q.mu.Unlock()
	for i := range replies {
		q.onReply(&replies[i])
	}
	if len(q.rounds.Open()) > 0 {
		q.observe()
		if now := time.Now(); !now.Before(q.escalateAt) {
			q.escalate(now)
		}
	}
	if callers := q.waiting.TakeIfDue(len(q.rounds.Open())); callers != nil {
		q.observe()
		q.begin(callers, time.Now())
	}
}

// observe fails the open rounds if the replica's term or leader has changed.
func (q *Reader) observe() {
	group := q.replica.Group()
	if group.Term != q.group.Term || group.Leader != q.group.Leader {
		q.fail(len(q.rounds.Open()), engine.ErrNotLeader)
	}
	q.group = group
}

func (q *Reader) begin(callers *enginekit.ReadRound, now time.Time) {
	if q.group.Leader == "" {
		callers.Finish(0, engine.ErrNotLeader)
		return
	}
	if len(q.rounds.Open()) == 0 {
		q.setTimer(now)
	}
	number := q.rounds.Begin(round{callers, now})
	if term, ok := q.replica.KeptTerm(); ok {
		q.rounds.OnTerm(number, q.group.Self, term)
	}
	q.ask(number, idle.AskIndex, q.group.Leader)
	q.ask(number, idle.AskTerm, q.rounds.Nearest(&q.group)...)
}

func (q *Reader) setTimer(now time.Time) {
	q.escalateAt = now.Add(escalateEvery)
	if q.timer == nil {
		q.timer = time.AfterFunc(escalateEvery, q.wake)
	} else {
		q.timer.Reset(escalateEvery)
	}
}

// escalate gives up old rounds, and asks more members about the newest.
func (q *Reader) escalate(now time.Time) {
	q.failWhile(func(r *readquorum.Round[raft.ServerID, round]) bool { return now.Sub(r.Value.began) >= q.timeout })
	open := q.rounds.Open()
	if len(open) == 0 {
		return
	}
	q.setTimer(now)
	newest := open[len(open)-1].Number
	voters, askLeader := q.rounds.Escalate(&q.group)
	q.ask(newest, idle.AskTerm, voters...)
	if askLeader {
		q.ask(newest, idle.AskConfirmedIndex, q.group.Leader)
	}
}

func (q *Reader) ask(round uint64, question idle.Question, to ...raft.ServerID) {
	for _, id := range to {
		q.replica.Ask(id, question, func(r idle.Reply, ok bool) {
			q.mu.Lock()
			q.replies = append(q.replies, reply{r, ok, question, id, round})
			q.mu.Unlock()
			q.wake()
		})
	}
}

func (q *Reader) onReply(r *reply) {
	switch {
	case !r.ok && r.question == idle.AskTerm:
	case !r.ok:
		q.failWhile(func(x *readquorum.Round[raft.ServerID, round]) bool { return x.Number <= r.round })
	case r.question == idle.AskTerm:
		q.rounds.OnTerm(r.round, r.from, r.Term)
	default:
		q.replica.LearnCommit(r.from, r.Term, r.Index)
		grant := readquorum.Grant[raft.ServerID]{Leader: r.from, Term: r.Term, Index: r.Index, IsConfirmed: r.IsConfirmed}
		if r.Voters == HashVoters(q.group.Voters) { // otherwise nobody counts, and the leader is asked to confirm the round
			grant.Voters = q.group.Voters
		}
		q.rounds.OnGrant(r.round, grant)
	}
	for n, index := q.rounds.Confirmed(); n > 0; n, index = q.rounds.Confirmed() {
		q.finish(n, q.replica.Position(index), nil)
	}
}

// failWhile fails the oldest rounds, as long as they meet a condition.
func (q *Reader) failWhile(condition func(*readquorum.Round[raft.ServerID, round]) bool) {
	open, n := q.rounds.Open(), 0
	for n < len(open) && condition(&open[n]) {
		n++
	}
	q.fail(n, engine.ErrNotLeader)
}

func (q *Reader) fail(n int, why error) { q.finish(n, 0, why) }

// finish answers the callers of the n oldest rounds.
func (q *Reader) finish(n int, at engine.Position, err error) {
	for _, r := range q.rounds.Open()[:n] {
		r.Value.callers.Finish(at, err)
	}
	q.rounds.Drop(n)
	if n > 0 && len(q.rounds.Open()) == 0 {
		q.timer.Stop()
	}
}

// Stop fails all open and later reads.
func (q *Reader) Stop(why *engine.Error) {
	q.waiting.Refuse(why)
	q.fail(len(q.rounds.Open()), why)
}
