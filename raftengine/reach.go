package raftengine

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/hashicorp/raft"
)

// Heartbeats are short, and have their own connection. So they keep a leader whose entries reach nobody, as behind
// a link that loses long packets. A transfer cannot help, because the successor first needs all entries.
//
// Such a leader falls silent, and its raft steps down when its lease ends. Its last message is a TimeoutNow to the
// follower with the most entries. If that is lost too, the others elect a leader after their timeouts.
//
// The evidence comes from the nodes' audit of their connections (package streamnet), which a slow link or a slow
// disk does not alarm. One dead connection is not enough, since a new one usually works. The leader gives way if,
// after one has died, it commits nothing, and a majority answers its heartbeats but waits in vain for the bytes of
// its next requests too.
//
// A dial that gets no answer counts like a dead connection. A handshake of TLS has long packets, so behind such a link
// the audit may get no connection of its own, or raft's timeout may come before its verdict. None would die after that.
//
// The others may be unable to elect anybody. The silence then ends, and is not repeated for a while.

const (
	// redialWithin is the time that raft gets to replace a dead connection.
	redialWithin = 1500 * time.Millisecond
	// deadCountsFor is longer than a new connection needs to be found stuck. So the followers need not be stuck at the same moment.
	deadCountsFor = 3 * time.Second
	reachPoll     = 100 * time.Millisecond
	// silentTimeouts is the longest silence, in election timeouts. The others need up to three to begin, and two for a second try.
	silentTimeouts = 6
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
	commit, redialed := r.CommitIndex(), time.Now().Add(redialWithin)
	waitsInVain := func(id raft.ServerID) bool {
		p := e.trans.peers.copyOf(id)
		diedAgain := p.deadConn.After(redialed) && time.Since(p.deadConn) < deadCountsFor
		return e.answersHeartbeats(p) && (diedAgain || e.trans.layer.isStuck(id))
	}
	for wait := redialWithin; notify.Sleep(e.Context(), wait); wait = reachPoll {
		if e.ledTerm() != term || r.CommitIndex() != commit || r.LastIndex() <= commit {
			return
		}
		if conf, _ := e.confs.latest(); time.Now().After(e.reach.notBefore) && isMajorityWithout(conf.conf, e.id, waitsInVain) {
			e.giveWay(e.mostUpToDate(conf.conf, term))
			return
		}
	}
}

// answersHeartbeats is false for a follower whose disk hangs.
func (e *replica) answersHeartbeats(p peer) bool {
	return !p.silent && time.Since(p.contact) < e.set.heartbeat
}

// mostUpToDate returns the voter that has confirmed the most entries, among those that answer heartbeats.
func (e *replica) mostUpToDate(c raft.Configuration, term uint64) (best raft.Server) {
	var most uint64
	for _, s := range c.Servers {
		if s.Suffrage != raft.Voter || s.ID == e.id {
			continue
		}
		if p := e.trans.peers.copyOf(s.ID); p.term == term && p.match >= most && e.answersHeartbeats(p) {
			best, most = s, p.match
		}
	}
	return best
}

// isMajorityWithout reports whether the voters with a property are a majority without the given one.
func isMajorityWithout(c raft.Configuration, self raft.ServerID, has func(raft.ServerID) bool) bool {
	n := 0
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter && s.ID != self && has(s.ID) {
			n++
		}
	}
	return n > len(votersOf(c))/2
}

// giveWay is silent until another replica leads, or the others have had their time.
func (e *replica) giveWay(successor raft.Server) {
	e.log.Warn("this leader's entries reach no majority, although its heartbeats do; it lets the others elect a leader")
	e.reach.silences.Add(1)
	e.setSilent(true)
	defer e.setSilent(false)
	if successor.ID != "" {
		e.admin.Go(func() {
			_ = e.trans.net.TimeoutNow(successor.ID, successor.Address, newTimeoutNow(), new(raft.TimeoutNowResponse))
		})
	}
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
