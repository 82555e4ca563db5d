package raftengine

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/hashicorp/raft"
)

// Heartbeats are short, and have their own connection. So they keep a leader whose entries reach nobody, as behind
// a link that loses long packets. A transfer cannot help, because raft first sends the successor all entries.
//
// Such a leader falls silent. The others then elect one of themselves, and its raft steps down when its lease ends.
// The evidence comes from the nodes' audit of their connections (package streamnet), which a slow link or a slow
// disk does not alarm. One dead connection is not enough, since a new one usually works. The leader gives way if,
// after one has died, it commits nothing, and a majority answers its heartbeats but waits in vain for the bytes of
// its next requests too.
//
// The others may be unable to elect anybody. The silence then ends, and is not repeated for a while.

const (
	// redialWithin is the time that raft gets to replace a dead connection.
	redialWithin = 1500 * time.Millisecond
	reachPoll    = 100 * time.Millisecond
	// silentTimeouts is the longest silence, in election timeouts. The others need up to three to begin.
	silentTimeouts = 5
	// The pause after a silence that has brought no other leader. It doubles.
	silencePauseMin, silencePauseMax = 30 * time.Second, 10 * time.Minute

	warningUnheard = "its entries did not reach the other replicas, although its heartbeats did, so it lets them elect a leader: " +
		"check the MTU and the firewalls of this node's links"
)

var errSilent = errors.New("raftengine: this replica's entries reach nobody, so it lets the others elect a leader")

// reach is the state of this file.
type reach struct {
	alarm    chan struct{} // buffers one signal that a connection has died
	watching atomic.Bool   // watchReach runs
	silences atomic.Uint64

	// Only watchReach uses these.
	pause     time.Duration
	notBefore time.Time
}

// onDeadConn is called by watchRaft.
func (e *replica) onDeadConn() {
	if term := e.ledTerm(); term != 0 && !e.set.stock && !e.reach.watching.Swap(true) {
		e.admin.Go(func() {
			defer e.reach.watching.Store(false)
			e.watchReach(term)
		})
	}
}

// watchReach runs until the leader commits an entry, has none to commit, or has given way.
func (e *replica) watchReach(term uint64) {
	r := e.raft.Load()
	commit := r.CommitIndex()
	for wait := redialWithin; notify.Sleep(e.Context(), wait); wait = reachPoll {
		if e.ledTerm() != term || r.CommitIndex() != commit || r.LastIndex() <= commit {
			return
		}
		if conf, _ := e.confs.latest(); time.Now().After(e.reach.notBefore) && isMajorityWithout(conf.conf, e.id, e.waitsInVain) {
			e.giveWay()
			return
		}
	}
}

// waitsInVain reports whether a follower gets this leader's heartbeats, and no byte of its requests. A replica
// whose disk hangs answers no heartbeats.
func (e *replica) waitsInVain(id raft.ServerID) bool {
	return e.trans.peers.answersWithin(id, e.set.heartbeat) && e.trans.layer.isStuck(id)
}

// isMajorityWithout reports whether the voters with a property are a majority without the given one.
func isMajorityWithout(c raft.Configuration, self raft.ServerID, has func(raft.ServerID) bool) bool {
	n := 0
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter && s.ID != self && has(s.ID) {
			n++
		}
	}
	return n > countVoters(c)/2
}

// giveWay is silent until another replica leads, or the others have had their time.
func (e *replica) giveWay() {
	e.log.Warn("this leader's entries reach no majority, although its heartbeats do; it lets the others elect a leader")
	e.reach.silences.Add(1)
	e.setSilent(true)
	defer e.setSilent(false)
	for end := time.Now().Add(silentTimeouts * e.set.election); time.Now().Before(end); {
		if !notify.Sleep(e.Context(), reachPoll) {
			return
		}
		if _, leader := e.raft.Load().LeaderWithID(); leader != "" && leader != e.id {
			e.reach.pause = 0
			return
		}
	}
	e.reach.pause = min(max(2*e.reach.pause, silencePauseMin), silencePauseMax)
	e.reach.notBefore = time.Now().Add(e.reach.pause)
	e.log.Warn("the others have elected no leader; this replica takes part again", "gives way again after", e.reach.pause)
}

func (e *replica) setSilent(silent bool) {
	e.trans.silent.Store(silent)
	e.trans.logEnd.interrupt()
	e.wake()
}
