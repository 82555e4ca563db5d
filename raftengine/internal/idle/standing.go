package idle

import (
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// An idle group's heartbeats are all equal. So one of them can become a standing heartbeat,
// which replaces the later heartbeats. From then on, the follower's node counts every frame on
// the same connection, even an empty one, as a repetition of the heartbeat. The leader's node
// counts every returning frame as an answer. So two nodes exchange only one small frame in each
// heartbeat interval, for any number of idle groups. All groups of a node send their heartbeats
// at the same moments, the shared moments (pace.go).
//
// A standing heartbeat ends
//
//   - when the leader's node says so: the replica no longer leads in that term, or it closes,
//     or its storage hangs;
//   - when the follower's node says so: the replica closes, restarts raft or is in another
//     term, or its storage hangs;
//   - without a message, when the connection ends or is silent;
//   - after StandsFor heartbeat timeouts, when raft sends a real heartbeat again. So a standing
//     heartbeat does not last long even if the nodes miss all other reasons to end it.
//
// During writes and reads, each heartbeat is sent separately.

// StandsFor is the number of heartbeat timeouts for which a standing heartbeat is valid. The
// follower accepts it for one and a half times as long.
const StandsFor = 4

// standing is a standing heartbeat on the leader's side.
type standing struct {
	conn   *linkConn
	number uint32
	term   uint64
	last   uint64
	until  time.Time
	ended  atomic.Bool
}

func newStanding(c *linkConn, x *call) *standing {
	return &standing{
		conn: c, number: x.heartbeat.number, term: x.heartbeat.term, last: x.answer.last,
		until: time.Now().Add(StandsFor * beatsPerTimeout * x.g.beatEvery),
	}
}

// AnswerFromStanding answers a heartbeat on behalf of the follower if there is a valid standing
// heartbeat. It returns when the follower's node was last heard.
func (g *Group) AnswerFromStanding(id raft.ServerID, term uint64, resp *raft.AppendEntriesResponse) (heard time.Time, ok bool) {
	g.mu.Lock()
	s := g.sent[id]
	g.mu.Unlock()
	if s == nil || !g.isValid(s, term) || !g.isIdle(id, term) {
		return heard, false
	}
	*resp = raft.AppendEntriesResponse{Term: s.term, LastLog: s.last, Success: true}
	return s.conn.heard.time(), true
}

// setStanding records a new standing heartbeat to a follower. It does nothing if s is nil.
func (g *Group) setStanding(id raft.ServerID, s *standing) {
	if s == nil {
		return
	}
	g.mu.Lock()
	before := g.sent[id]
	g.sent[id] = s
	g.mu.Unlock()
	if before != nil {
		before.conn.endStanding(before)
	}
}

func (g *Group) eachStanding(f func(*standing)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, s := range g.sent {
		f(s)
	}
}

func (g *Group) isValid(s *standing, term uint64) bool {
	return s.term == term && !s.ended.Load() && time.Now().Before(s.until) && s.conn.heard.within(g.missedAfter())
}

// missedAfter is how long a connection may be silent before a frame counts as missed.
func (g *Group) missedAfter() time.Duration { return g.beatEvery * 3 / 2 }

// isIdle reports whether a follower is up to date and no read needs separate heartbeats.
func (g *Group) isIdle(id raft.ServerID, term uint64) bool {
	return !g.replica.ReadWaits() && g.replica.IsUpToDate(id, term)
}

// CountStanding returns how many followers have a valid standing heartbeat of the given term.
func (g *Group) CountStanding(term uint64) (n int) {
	g.eachStanding(func(s *standing) {
		if g.isValid(s, term) {
			n++
		}
	})
	return n
}

// keepAlive sends a keep-alive frame if the connection has standing heartbeats. It is called
// at each shared moment.
func (l *link) keepAlive() {
	c := l.current()
	if c == nil {
		return
	}
	c.mu.Lock()
	needed := len(c.standing) > 0
	c.mu.Unlock()
	if needed {
		c.out.touch()
	}
}

// endSent ends this replica's standing heartbeats to its followers.
func (g *Group) endSent() {
	g.eachStanding(func(s *standing) {
		if !s.ended.Swap(true) {
			g.sendEnd(s.conn, s.number)
		}
	})
}

// endAllSent ends this replica's standing heartbeats to one peer, even those that are still on
// their way to the peer. It is called when the replica closes.
func (g *Group) endAllSent(l *link) {
	if c := l.current(); c != nil {
		c.mu.Lock()
		newest := c.number
		c.mu.Unlock()
		g.sendEnd(c, newest)
	}
}

// sendEnd ends this replica's standing heartbeats on a connection, up to the one with the given
// number.
func (g *Group) sendEnd(c *linkConn, number uint32) {
	end := heartbeat{number: number, kind: beatEnds, group: g.group.ID, incarnation: g.group.Incarnation}
	c.out.add(&call{heartbeat: end}, g.gatherFor)
}

// receivedStanding is a standing heartbeat on the follower's side.
type receivedStanding struct {
	conn   *servedConn
	number uint32
	term   uint64
}

// servedConn is a connection on which a peer sends heartbeats.
type servedConn struct {
	from  engine.NodeID
	out   *gatherer[heartbeatAnswer]
	heard moment
}

// keepReceived records a standing heartbeat that raft has just answered. The parameter "run"
// identifies the raft that answered: if raft was restarted since, the standing heartbeat ends
// at once.
func (g *Group) keepReceived(c *servedConn, b *heartbeat, run uint64) {
	s := &receivedStanding{conn: c, number: b.number, term: b.term}
	g.received.Store(s)
	ended := g.endedByLeader.Swap(nil)
	select {
	case <-g.closed: // the close may have missed the heartbeat stored above, so end it here
		g.endReceived()
	default:
		if g.raftHandler.Load().run != run || ended != nil && ended.covers(s) {
			g.endReceived()
		}
	}
}

// onLeaderEnds is called when the leader has ended its standing heartbeats up to the one with
// the given number.
func (g *Group) onLeaderEnds(c *servedConn, number uint32) {
	ended := &receivedStanding{conn: c, number: number}
	g.endedByLeader.Store(ended)
	if s := g.received.Load(); s != nil && ended.covers(s) {
		g.received.CompareAndSwap(s, nil)
	}
}

// covers reports whether the end of this heartbeat also ends s. That is so if s came over the
// same connection, and not later than this heartbeat. Numbers wrap around.
func (ended *receivedStanding) covers(s *receivedStanding) bool {
	return ended.conn == s.conn && int32(ended.number-s.number) >= 0
}

// endReceived ends the leader's standing heartbeat and tells the leader.
func (g *Group) endReceived() {
	if s := g.received.Swap(nil); s != nil {
		s.conn.out.add(heartbeatAnswer{number: s.number, kind: standingEnded}, g.gatherFor)
	}
}

// leaderHeard returns the time at which a standing heartbeat last confirmed the leader of the given
// term. If there is no standing heartbeat of that term, leaderHeard returns the zero time.
func (g *Group) leaderHeard(term uint64) time.Time {
	s := g.received.Load()
	if s == nil || s.term != term {
		return time.Time{}
	}
	return s.conn.heard.time()
}

// LeaderContact returns when the leader of r was last known to lead. While a group is idle, its
// leader's node repeats the last heartbeat at a fixed interval (beatEvery). Such a repetition
// proves only that the leader still led one interval earlier.
func (g *Group) LeaderContact(r *raft.Raft) time.Time {
	said := r.LastContact()
	if g == nil {
		return said
	}
	said = later(said, g.lapsedContact.time())
	if heard := g.leaderHeard(r.CurrentTerm()); !heard.IsZero() && heard.Add(-g.beatEvery).After(said) {
		return heard.Add(-g.beatEvery)
	}
	return said
}

// moment is a time that many goroutines read and set.
type moment struct{ at atomic.Pointer[time.Time] }

func (m *moment) now() { m.set(time.Now()) }

func (m *moment) set(t time.Time) { m.at.Store(&t) }

func (m *moment) time() time.Time {
	if t := m.at.Load(); t != nil {
		return *t
	}
	return time.Time{}
}

func (m *moment) within(d time.Duration) bool { return time.Since(m.time()) < d }
