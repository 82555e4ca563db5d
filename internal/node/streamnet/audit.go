package streamnet

import (
	"cmp"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// A connection can die without an error: a firewall forgets it, or a long packet is lost each time that
// TCP repeats it. TCP then tries for a quarter of an hour. A short timeout for answers would not do, because
// a slow disk, a busy machine and a slow link delay answers too. So the nodes audit their connections.
//
// Both ends count their bytes (tally.go). If a connection has sent something and then hears nothing for a
// sweep or two, its node asks the other node for the counts there, over a connection of their own
// (auditline.go). It asks again at each sweep until all bytes have arrived. A connection is dead if, for
// several such rounds, one end waits for bytes that the other has sent, and not one arrives. Both nodes
// then close it, and its user dials again. That leaves alone
//
//   - a slow link, because bytes arrive, and because a round takes at least a round trip;
//   - a slow receiver, because it has all bytes or does not wait for any;
//   - a node that is cut off or paused, because it gives no counts.
//
// A connection on which answers arrive causes no question, so idle groups cause none.

const (
	// sweepEvery is a multiple of the intervals at which idle engines wake, and sweeps keep to the same clock.
	sweepEvery = 400 * time.Millisecond
	// askAfter is the number of sweeps after a write at which an answer is overdue.
	askAfter = 2
	// dismissEvery is the number of sweeps between two searches for auditors without work.
	dismissEvery = 10
	// patienceMin is the number of rounds without progress, after the first, that make a connection dead. On a link
	// that loses many packets a new connection is no better, and a long transfer would begin again and again.
	// So the patience doubles with each verdict, until there has been none for forgiveAfter.
	patienceMin, patienceMax = 3, 24
	forgiveAfter             = time.Minute
)

// audit is the goroutine that starts the rounds.
func (s *Net) audit() {
	auditors := map[engine.NodeID]*auditor{}
	untilSweep := func() time.Duration { return sweepEvery - time.Duration(time.Now().UnixNano()%int64(sweepEvery)) }
	next := time.NewTimer(untilSweep())
	defer next.Stop()
	for {
		select {
		case <-next.C:
		case <-s.ctx.Done():
			return
		}
		now := s.sweeps.Add(1)
		if now%dismissEvery == 0 {
			s.dismiss(auditors)
		}
		for node, conns := range s.overdue(now) {
			a := auditors[node]
			if a == nil {
				a = &auditor{net: s, line: auditLine{net: s, to: node}}
				auditors[node] = a
			}
			if !a.busy.Swap(true) {
				s.running.Go(func() {
					defer a.busy.Store(false)
					a.round(conns)
				})
			}
		}
		next.Reset(untilSweep())
	}
}

// dismiss closes the lines to the nodes with which there is no other connection. After a verdict, new ones are to be expected.
func (s *Net) dismiss(auditors map[engine.NodeID]*auditor) {
	idle := maps.Clone(auditors)
	s.mu.Lock()
	for _, c := range s.audited {
		if delete(idle, c.from); len(idle) == 0 {
			break
		}
	}
	s.mu.Unlock()
	for node, a := range idle {
		if !a.busy.Load() && time.Since(a.verdictAt) > forgiveAfter {
			a.line.hangUp()
			delete(auditors, node)
		}
	}
}

// overdue returns the connections to ask about, by node.
func (s *Net) overdue(now uint64) map[engine.NodeID][]*streamConn {
	due := map[engine.NodeID][]*streamConn{}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.audited {
		if since := c.unanswered.Load(); since != 0 && now >= since+askAfter {
			due[c.from] = append(due[c.from], c)
		}
	}
	return due
}

// auditor judges the connections with one node. It runs one round at a time.
type auditor struct {
	net  *Net
	busy atomic.Bool

	line      auditLine
	patience  int
	verdictAt time.Time
}

// round asks about connections, and gives up those that are dead.
func (a *auditor) round(conns []*streamConn) {
	began := time.Now()
	if began.Sub(a.verdictAt) > forgiveAfter {
		a.patience = patienceMin
	}
	// If there are too many for one round, the suspects must not wait for the others.
	slices.SortFunc(conns, func(x, y *streamConn) int { return cmp.Compare(y.out.rounds+y.in.rounds, x.out.rounds+x.in.rounds) })
	var dead []*streamConn
	for part := range slices.Chunk(conns, auditConnsMax) {
		sent := make([]uint32, len(part))
		for i, c := range part {
			sent[i] = c.sent.Load()
		}
		receipts, err := a.line.exchange(auditAsk, part)
		if err != nil {
			break
		}
		for i, c := range part {
			if a.judge(c, sent[i], receipts[i]) {
				dead = append(dead, c)
			}
		}
		if time.Since(began) > sweepEvery {
			break
		}
	}
	if len(dead) > 0 {
		a.giveUp(dead)
	}
}

// judge takes the other end's receipt, and what this end had sent before it asked. It reports whether the
// connection is dead.
func (a *auditor) judge(c *streamConn, sent uint32, theirs receipt) bool {
	now := a.net.sweeps.Load()
	if !theirs.known {
		return a.judgeUnknown(c, sent, now)
	}
	c.wasKnown = true
	before := c.out
	c.out.observe(sent, theirs, a.patience)
	c.in.observe(theirs.sent, c.receipt(), a.patience)
	if before.rounds > 0 && before.progress != theirs.progress {
		c.heard.Store(now) // a transfer that gets no answers is making progress
	}
	c.stuck.Store(c.out.rounds > patienceMin)
	if !theirs.lacks(sent) && c.in.rounds == 0 {
		c.settle(sent, now)
	}
	return c.out.isFatal() || c.in.isFatal()
}

// judgeUnknown is for a connection that the other node does not have. If it has had it, it has closed it or restarted,
// and a firewall may have dropped the news. Otherwise the two ends may only disagree on the ID.
func (a *auditor) judgeUnknown(c *streamConn, sent uint32, now uint64) bool {
	own := c.receipt()
	if (c.wasKnown || c.meter != nil) && own.reading { // a reader gets the last bytes and the end, unless they are lost
		c.in = stall{}
		c.out.observe(sent, receipt{reading: true, received: sent - 1, progress: own.progress}, a.patience)
		return c.out.isFatal()
	}
	c.out, c.in = stall{}, stall{}
	c.settle(sent, now)
	return false
}

// giveUp closes dead connections at both ends. The other node hears of it first: it may never see this end
// close, and if it does, it must not take that for the end of this process.
func (a *auditor) giveUp(dead []*streamConn) {
	if slices.ContainsFunc(dead, func(c *streamConn) bool { return max(c.out.patience, c.in.patience) == a.patience }) {
		a.patience = min(2*a.patience, patienceMax)
	}
	a.verdictAt = time.Now()
	for _, c := range dead {
		c.dead.Store(true)
	}
	s, found := a.net, len(dead)
	dead = append(dead, s.diedWith(dead)...)
	s.metrics.dead.Add(float64(len(dead)))
	s.losses.note(dead[0].from, a.verdictAt)
	s.quiet.log(s.c.Logger, slog.LevelWarn,
		"gave up connections whose bytes do not arrive, although the node answers; check firewalls and the MTU",
		"peer", dead[0].name, "id", dead[0].from, "dead", found, "as old", len(dead)-found)
	for part := range slices.Chunk(dead, auditConnsMax) {
		if _, err := a.line.exchange(auditGiveUp, part); err != nil {
			break
		}
	}
	for _, c := range dead {
		c.sever()
	}
}

// diedWith marks and returns the connections that have probably died together with the given ones. If a dead
// connection is older than every one to its node that works, something has forgotten all of that age. Each
// idle one would otherwise cost its next user another wait.
func (s *Net) diedWith(dead []*streamConn) (others []*streamConn) {
	node, now := dead[0].from, s.sweeps.Load()
	s.mu.Lock()
	defer s.mu.Unlock()
	oldestAlive := uint64(math.MaxUint64)
	for c := range s.conns {
		if c.from == node && !c.dead.Load() && c.heard.Load()+patienceMin >= now {
			oldestAlive = min(oldestAlive, c.order)
		}
	}
	var stalledAt uint64 // stays 0 if an older connection works
	for _, c := range dead {
		if c.order < oldestAlive {
			stalledAt = max(stalledAt, c.unanswered.Load())
		}
	}
	for c := range s.conns {
		if c.from == node && c.order < oldestAlive && c.openedAt < stalledAt && !c.dead.Swap(true) {
			others = append(others, c)
		}
	}
	return others
}

// IsDead reports whether one of the two nodes has given the connection up, because its bytes did not arrive.
// The end of such a connection says nothing about the other node's process.
func (c *streamConn) IsDead() bool { return c.dead.Load() }

// IsStuck reports whether the connection is dead, or the other end has been waiting for its bytes in vain
// for more than a second.
func (c *streamConn) IsStuck() bool { return c.stuck.Load() || c.dead.Load() }
