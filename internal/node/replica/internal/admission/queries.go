package admission

import "time"

const (
	// queriesMin queries may always be under way, because many machines run them in parallel.
	queriesMin = 8
	// probePauseMax limits how much a long silence of the machine delays the next probe.
	probePauseMax = time.Second
)

// A queryBacklog is the queries that a new one would wait for inside the machine. Nobody knows how many of them a machine
// runs at once. So they are numbered, and only those after the newest answered one count: a query that was overtaken
// holds nobody up. A query whose caller has gone counts until it is overtaken, because the machine may still run it.
type queryBacklog struct {
	meter             meter
	costs             *clientCosts
	started, answered uint64 // the highest numbers
	startedAt         instant
	answeredAt        instant // or when the backlog began, if that is later
	round             round
}

// A round is one sample for the meter. It ends with the answer to a query that has started during it.
// Anything shorter would be misled by answers that arrive together.
type round struct {
	began             instant
	started, answered uint64 // as they were then
}

// start returns the number of the last of n new queries.
func (b *queryBacklog) start(now instant, n int) uint64 {
	if b.started == b.answered {
		b.round, b.answeredAt = round{now, b.started, b.answered}, now
	}
	b.started, b.startedAt = b.started+uint64(n), now
	return b.started
}

func (b *queryBacklog) answer(now instant, number uint64) {
	if number <= b.answered {
		return
	}
	b.costs.observe(now, number, int(number-b.answered), now-b.answeredAt)
	b.answered, b.answeredAt = number, now
	switch n, took := int(number-b.round.answered), now-b.round.began; {
	case number > b.round.started:
		b.meter.observe(now, n, took)
		b.round = round{now, b.started, b.answered}
	case number == b.started: // the backlog has ended before the round
		b.meter.extend(n, took)
	}
}

func (b *queryBacklog) forecast(now instant) forecast {
	count, cost := int(b.started-b.answered), b.meter.cost()
	atWorst := cost
	if spent := now - b.round.began; count > 0 && spent > backlogTarget {
		atWorst = max(cost, spent/time.Duration(b.answered-b.round.answered+1))
	}
	f := forecast{
		room:    max(queriesMin, fitting(b.meter.budget(), atWorst)) - count,
		idle:    count == 0,
		latency: withReserve(time.Duration(count+1) * cost),
		each:    b.meter.leastCost(),
		overrun: b.meter.overrun,
		holdUp:  b.meter.holdUp.length,
		spare:   b.meter.spare(atWorst),
		average: cost,
		next:    b.started + 1,
	}
	// While the machine is silent, a probe now and then finds out whether a query can overtake the others.
	pause := max(backlogTarget, 2*f.each, min((now-b.answeredAt)/2, probePauseMax))
	if now-max(b.startedAt, b.answeredAt) >= pause {
		f.room, f.idle = max(f.room, 1), true
	}
	return f
}

// Queries is the Valve in front of a machine's queries. Its methods do not block.
type Queries struct {
	Valve
	backlog queryBacklog
}

// NewQueries returns the valve of a machine that has answered nothing yet.
func NewQueries(cfg Config) *Queries {
	q := &Queries{}
	q.backlog.costs = &q.queue.costs
	q.init(cfg, "queries", q.backlog.forecast)
	return q
}

// Started reports that the machine gets n queries. The result is for Answered.
func (q *Queries) Started(n int) (number uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.backlog.start(q.now(), n)
}

// Answered reports that the machine has answered those queries. It is not called if their caller has gone before.
func (q *Queries) Answered(number uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.backlog.answer(q.now(), number)
	q.wakeLocked()
}
