package idle

import (
	"bufio"
	"math"
	"net"
	"sync"
	"time"
)

// linkConn is one connection of a link. It carries the heartbeats of many groups to one peer.
//
// Invariants, under mu:
//   - The map "calls" has the heartbeats that wait for an answer. It is empty once err is
//     set.
//   - The map "standing" has the standing heartbeats (see standing.go) that are still valid.
//   - The field "unanswered" counts the heartbeats without an answer, even if their callers
//     have given up. It leaves out the questions that the peer does not answer at once.
//   - While "unanswered" is above 0, the peer has been silent since silentSince.
type linkConn struct {
	link  *link
	raw   net.Conn
	out   *gatherer[*call]
	heard moment // when the last frame arrived
	// dialTook is at least two round trips. A silence that is shorter is no reason to dial again.
	dialTook time.Duration

	mu          sync.Mutex
	calls       map[uint32]*call
	standing    map[uint32]*standing
	number      uint32
	unanswered  int
	silentSince time.Time
	err         error
}

func newLinkConn(l *link, raw net.Conn) *linkConn {
	c := &linkConn{link: l, raw: raw, calls: map[uint32]*call{}, standing: map[uint32]*standing{}}
	c.out = newGatherer(raw, c.encode, func(err error) { l.drop(c, err) })
	return c
}

// register gives a heartbeat its number, unless "limit" others wait for an answer.
func (c *linkConn) register(x *call, limit int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.err != nil:
		return c.err
	case len(c.calls) >= limit:
		return errTooMany
	}
	c.number++
	x.heartbeat.number = c.number
	c.calls[c.number] = x
	return nil
}

// exchange sends a heartbeat and waits for its answer.
func (c *linkConn) exchange(x *call) error {
	done := make(chan struct{})
	x.ended = func() { close(done) }
	if err := c.register(x, math.MaxInt); err != nil { // raft sends one at a time
		return err
	}
	g := x.g
	if g.replica.ReadWaits() {
		c.out.add(x, 0)
	} else {
		c.out.add(x, g.gatherFor)
		if g.replica.ReadWaits() { // a round of reads began after the first check
			c.out.flush()
		}
	}
	timer, since := time.NewTimer(g.gatherFor+g.patience), time.Now()
	defer timer.Stop()
	for {
		select {
		case <-done:
			return x.err
		case <-timer.C:
			if time.Since(since) < answerTimeout {
				if c.isSilentFor(g) {
					c.link.replaceConn(c)
				}
				timer.Reset(g.patience)
				continue
			}
		case <-g.closed:
		}
		return c.abandon(x)
	}
}

// abandon stops waiting for an answer.
func (c *linkConn) abandon(x *call) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.calls[x.heartbeat.number] == x {
		c.finish(x, errNoAnswer)
	}
	return x.err
}

// encode writes a heartbeat just before it is sent. So the answer counts for every round of
// reads that began before the heartbeat was sent. While this replica's storage
// hangs, encode fails the heartbeat instead.
func (c *linkConn) encode(b []byte, x *call) ([]byte, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if x.heartbeat.kind == beatEnds {
		delete(c.standing, x.heartbeat.number)
		return x.heartbeat.append(b), true
	}
	if _, waits := c.calls[x.heartbeat.number]; !waits {
		return b, false
	}
	if x.g.replica.StorageHangs() {
		c.finish(x, errStorageHangs)
		return b, false
	}
	if x.isPrompt() {
		c.unanswered++
		if c.unanswered == 1 {
			c.silentSince = time.Now()
		}
	}
	x.round = x.g.replica.ReadRound()
	return x.heartbeat.append(b), true
}

// finish ends a call. The caller holds mu.
func (c *linkConn) finish(x *call, err error) {
	delete(c.calls, x.heartbeat.number)
	x.err = err
	x.ended()
}

// silence returns how long the peer has sent nothing while heartbeats wait for an answer.
// The result is 0 if no heartbeat waits.
func (c *linkConn) silence() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.unanswered == 0 {
		return 0
	}
	return time.Since(c.silentSince)
}

// isSilentFor reports whether the peer has been silent for so long that a group wants a new connection.
func (c *linkConn) isSilentFor(g *Group) bool {
	return c.silence() >= max(g.patience, min(c.dialTook, g.heartbeat))
}

// read processes answers until the connection ends.
func (c *linkConn) read() {
	r := bufio.NewReader(c.raw)
	var buf []byte
	for {
		var err error
		if buf, err = readItems(r, answerBytes, buf); err != nil {
			c.link.drop(c, err)
			return
		}
		c.heard.now()
		c.deliver(buf)
	}
}

func (c *linkConn) deliver(answers []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for ; len(answers) > 0; answers = answers[answerBytes:] {
		var a heartbeatAnswer
		a.read(answers)
		if a.kind == standingEnded {
			if s := c.standing[a.number]; s != nil {
				s.ended.Store(true)
				delete(c.standing, a.number)
			}
			continue
		}
		x := c.calls[a.number]
		if x == nil || x.isPrompt() {
			c.unanswered--
		}
		if x != nil {
			x.answer = a
			if x.heartbeat.kind == beatStanding && a.kind == answeredByRaft && a.success && a.term == x.heartbeat.term {
				x.standing = newStanding(c, x)
				c.standing[a.number] = x.standing
			}
			c.finish(x, a.err())
		}
	}
	c.silentSince = time.Now()
}

func (c *linkConn) end(why error) {
	_ = c.raw.Close()
	c.out.stop()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.err = why
	}
	for _, x := range c.calls {
		c.finish(x, why)
	}
	for _, s := range c.standing {
		s.ended.Store(true)
	}
	clear(c.standing)
}

// endStanding ends a standing heartbeat that a newer one has replaced.
func (c *linkConn) endStanding(s *standing) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.ended.Store(true)
	delete(c.standing, s.number)
}
