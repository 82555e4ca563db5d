package admission

import (
	"slices"
	"time"
)

const (
	// sweepEvery is how often the waiting requests are looked at.
	sweepEvery = 10 * time.Millisecond
	// A forecast rejects requests only after the queue has fed the machine trustAfter times. Before that, the costs are
	// those of a machine with little to do, whose small batches look expensive. The count ends after calmAfter without
	// a request that waits or is rejected.
	trustAfter = 4
	calmAfter  = time.Second
	// linesSampled bounds the work of estimating a wait.
	linesSampled = 64
	// The range of the pause that a rejected caller is asked to make.
	retryAfterMin, retryAfterMax = 50 * time.Millisecond, 5 * time.Second
)

// A Request is what the queue knows of a command or query.
type Request struct {
	Client uint64
	Bytes  int
	// Seq numbers the client's requests, and it waits for none below AckedBelow any more. That is all that some clients
	// tell of a caller that has hung up. Both may be 0.
	Seq, AckedBelow uint64
}

// A ticket is a request that waits.
type ticket struct {
	Request
	call              *call
	index             int
	arrived, deadline instant // the deadline may be never
}

func (t *ticket) isNextOfCall() bool { return t.index == t.call.next }

// A line is the waiting requests of one client, oldest first.
type line struct {
	client     uint64
	tickets    []ticket
	bytes      int
	ackedBelow uint64
	credit     float64 // in average requests; each turn adds sizeMin, and a request starts when its size is covered
}

// A queue decides which requests start, wait or are rejected. Clients get equal shares of the machine's time, by
// deficit round robin. The requests of one client, or of one call,
// start in their order. A request waits for as long as it can still finish in time.
//
// Invariants:
//   - turns and byClient have the same lines, and none is empty.
//   - count and bytes are the sums over these lines. They exceed their limits by at most an eighth.
type queue struct {
	countMax, bytesMax int

	turns        []*line // the first is next
	byClient     map[uint64]*line
	count, bytes int

	fed       int     // see trustAfter
	pressedAt instant // when a request last waited or was rejected
	patience  patience
	costs     clientCosts
}

func (q *queue) trusts(now instant) bool { return q.fed >= trustAfter && now-q.pressedAt < calmAfter }

func (q *queue) press(now instant) {
	if now-q.pressedAt >= calmAfter {
		q.fed, q.patience = 0, patience{}
	}
	q.pressedAt = now
}

// isLate reports whether a request would miss its deadline if its result took so long from now. A part of its time is
// kept for the way back, so that a rejection arrives too.
func (q *queue) isLate(now instant, t *ticket, takes time.Duration) bool {
	if !q.trusts(now) {
		takes = 0
	}
	timeout := q.timeout(now, t)
	return now-t.arrived+takes > timeout-timeout/16
}

func (q *queue) timeout(now instant, t *ticket) time.Duration {
	return min(t.deadline-t.arrived, q.patience.limit(now, t.Client))
}

// passes reports whether n new requests start without waiting.
func (q *queue) passes(now instant, f forecast, n int, deadline instant) bool {
	return q.count == 0 && n <= f.room && q.mayStart(now, f.after(n-1), &ticket{arrived: now, deadline: deadline})
}

// mayStart allows for uneven costs, but within a limit: one long pause of the machine must not reject everything after it.
func (q *queue) mayStart(now instant, f forecast, t *ticket) bool {
	return f.idle || !q.isLate(now, t, f.latency+min(f.overrun, q.timeout(now, t)/4))
}

// add lets a request wait, or returns false to reject it. The rest of its call must then be rejected too.
func (q *queue) add(now instant, f forecast, t ticket) bool {
	q.press(now)
	l := q.byClient[t.Client]
	if l == nil {
		l = &line{client: t.Client}
	}
	l.ackedBelow = max(l.ackedBelow, t.AckedBelow)
	if !q.hasSpace(l, t.Bytes) || !q.mayStart(now, f.after(q.ahead(l, f.average)), &t) {
		return false
	}
	if len(l.tickets) == 0 {
		q.turns, q.byClient[t.Client] = append(q.turns, l), l
	}
	l.tickets = append(l.tickets, t)
	q.count, q.bytes, l.bytes = q.count+1, q.bytes+t.Bytes, l.bytes+t.Bytes
	t.call.waits = append(t.call.waits, true)
	return true
}

// forget is called for each request that leaves its line.
func (q *queue) forget(l *line, t *ticket) {
	q.count, q.bytes, l.bytes = q.count-1, q.bytes-t.Bytes, l.bytes-t.Bytes
	c := t.call
	for c.waits[t.index] = false; c.next < len(c.waits) && !c.waits[c.next]; {
		c.next++
	}
}

// hasSpace applies the limits. Clients with short lines have a reserve, so that one who fills the queue keeps nobody out.
func (q *queue) hasSpace(l *line, bytes int) bool {
	countMax, bytesMax := q.countMax, q.bytesMax
	if len(l.tickets) < countMax/64 && l.bytes < bytesMax/64 {
		countMax, bytesMax = countMax+countMax/8, bytesMax+bytesMax/8
	}
	return q.count < countMax && q.bytes+bytes <= bytesMax
}

// ahead estimates how much work would start before a new request in a line, in average requests.
func (q *queue) ahead(l *line, average time.Duration) int {
	own := float64(len(l.tickets)+1) * q.costs.size(l.client, average)
	var work float64
	var waiting int
	sample := q.turns[:min(len(q.turns), linesSampled)]
	for _, other := range sample {
		work += min(float64(len(other.tickets))*q.costs.size(other.client, average), own)
		waiting += min(len(other.tickets), len(l.tickets)+1)
	}
	return int(work * min(float64(len(q.turns))/float64(max(len(sample), 1)), float64(q.count)/float64(max(waiting, 1))))
}

// take removes the requests that start now, and those whose turn has come too late.
func (q *queue) take(now instant, f forecast) (start, late []ticket) {
	for q.count > 0 && f.room+f.spare > 0 {
		l := q.nextLine(f.average)
		t := l.tickets[0]
		extra := q.costs.extra(t.Client, f.average)
		if f.room <= 0 && (extra > 0 || !isOnlyHeldUp(now, f, &t)) {
			break
		}
		own := f
		own.latency += min(time.Duration(extra)*f.average, q.timeout(now, &t)/4) // a wrong estimate must get a chance to be corrected
		if !q.mayStart(now, own, &t) {
			if f.room <= 0 {
				break // it can wait for a better forecast
			}
			late = append(late, t)
			q.pop() // the line keeps its credit
			continue
		}
		if f.next != 0 {
			q.costs.start(started{f.next + uint64(len(start)), t.Client, extra})
		}
		start, f, l.credit = append(start, t), f.after(1+extra), 0
		q.pop()
	}
	if len(start) > 0 {
		q.fed = min(q.fed+1, trustAfter)
	}
	return start, late
}

// isOnlyHeldUp is false in an overload, where requests wait longer. A long backlog would then gain nothing, and
// make them miss their deadlines.
func isOnlyHeldUp(now instant, f forecast, t *ticket) bool {
	return now-t.arrived <= 4*f.holdUp
}

// nextLine gives the lines their turns until the first one may start a request. That ends, because the oldest request
// is first in its line and in its call.
func (q *queue) nextLine(average time.Duration) *line {
	for ; ; q.turns = append(q.turns[1:], q.turns[0]) {
		l := q.turns[0]
		l.credit += sizeMin
		if len(q.turns) == 1 || l.tickets[0].isNextOfCall() && l.credit >= q.costs.size(l.client, average) {
			return l
		}
	}
}

// pop removes the first request of the first line.
func (q *queue) pop() {
	l := q.turns[0]
	t := l.tickets[0]
	q.turns[0], l.tickets[0] = nil, ticket{}
	q.turns, l.tickets = q.turns[1:], l.tickets[1:]
	q.forget(l, &t)
	if len(l.tickets) > 0 {
		q.turns = append(q.turns, l)
	} else {
		delete(q.byClient, l.client)
	}
}

// sweep removes the requests whose callers have hung up, and those that cannot wait for the next sweep.
func (q *queue) sweep(now instant, f forecast, hasHungUp func(*call) bool) (removed []ticket) {
	q.press(now)
	var longestWait, longestInVain time.Duration
	var impatient uint64 // the client that has waited longest in vain
	q.turns = slices.DeleteFunc(q.turns, func(l *line) bool {
		longestWait = max(longestWait, now-l.tickets[0].arrived)
		l.tickets = slices.DeleteFunc(l.tickets, func(t ticket) bool {
			if t.Seq < l.ackedBelow || hasHungUp(t.call) {
				if waited := now - t.arrived; waited > longestInVain {
					longestInVain, impatient = waited, t.Client
				}
			} else if !q.isLate(now+sweepEvery, &t, f.each) {
				return false
			}
			removed = append(removed, t)
			q.forget(l, &t)
			return true
		})
		if len(l.tickets) == 0 {
			delete(q.byClient, l.client)
		}
		return len(l.tickets) == 0
	})
	if longestInVain > longestWait*3/4 {
		q.patience.observe(now, impatient, longestInVain)
	}
	return removed
}

// retryAfter is the pause for a rejected caller: by then half of the queue has gone, unless the overload lasts.
func (q *queue) retryAfter(f forecast) time.Duration {
	return min(max(f.after(q.count).latency/2, retryAfterMin), retryAfterMax)
}

// patience is the timeout of callers that name none, or a longer one than they keep to. If those hang up who have waited
// longest, the requests that start are about to be abandoned too, and the machine would work for nobody.
type patience struct {
	hangUps int // in a row, each within patienceLasts of the one before
	at      instant
	waited  time.Duration
	// The timeout is only that client's, until a second one has hung up too.
	client   uint64
	isCommon bool
}

const (
	hangUpsMin    = 3
	patienceLasts = 30 * time.Second
	patienceMin   = 3 * backlogTarget // with less, an ordinary backlog would cause rejections
)

func (p *patience) observe(now instant, client uint64, waited time.Duration) {
	if now-p.at >= patienceLasts {
		*p = patience{}
	}
	p.isCommon = p.isCommon || p.hangUps > 0 && client != p.client
	p.hangUps++
	p.at, p.client, p.waited = now, client, max(waited, p.waited*3/4)
}

func (p *patience) limit(now instant, client uint64) time.Duration {
	if p.hangUps < hangUpsMin || now-p.at >= patienceLasts || !p.isCommon && client != p.client {
		return never
	}
	return max(p.waited, patienceMin)
}
