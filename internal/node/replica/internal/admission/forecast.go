package admission

import (
	"cmp"
	"math"
	"time"
)

// backlogTarget is how much work a machine may have ahead of it. Less would make its batches small. More would delay
// what passes the queue: timers, the framework's own entries, and the reads that wait for them.
const backlogTarget = 100 * time.Millisecond

// An instant is the time since a Valve was made.
type instant = time.Duration

const never = instant(math.MaxInt64)

// A forecast is what a backlog expects of the next requests.
type forecast struct {
	room    int           // how many may start now
	idle    bool          // the first may start whatever its deadline, so that a wrong estimate is corrected
	latency time.Duration // from the start of the first to its result, with a reserve
	each    time.Duration // what each adds to the wait of those behind it; rather too little
	overrun time.Duration // by how much the machine has lately exceeded its forecasts
	average time.Duration // the cost of a request, by which room is counted
	next    uint64        // the number of the first, in the order in which the machine gets requests; 0 if it will not get them
	holdUp  time.Duration // see that type
	spare   int           // how many may start beyond room, if only the hold-up has delayed them
}

// unlimited lets everything start.
var unlimited = forecast{room: math.MaxInt, idle: true}

// after returns the forecast once n more requests have started.
func (f forecast) after(n int) forecast {
	f.room, f.idle, f.latency = f.room-n, f.idle && n == 0, f.latency+time.Duration(n)*f.each
	return f
}

// withReserve returns how long the last request of a backlog may take. It is answered with its whole batch, which
// later requests can join.
func withReserve(work time.Duration) time.Duration { return work + min(work, 2*backlogTarget) }

// fitting returns how many requests of a cost fit into a time.
func fitting(d, cost time.Duration) int { return int(min(max(d, 0)/max(cost, 1), math.MaxInt32)) }

// A meter estimates the machine's time for one request from samples of several.
type meter struct {
	took, count float64       // sums in which older samples weigh less
	newest      time.Duration // the cost in the newest sample
	shortest    time.Duration // the shortest sample since the last that had a single request, or the previous such one
	single      time.Duration // the last sample that had a single request
	overrun     time.Duration // the most by which a sample has exceeded its estimate; it fades
	plateau     plateau
	holdUp      holdUp
}

// A meter remembers enough requests that a few cheap ones do not hide the expensive ones among them, and at least as
// many as some samples have. It remembers fewer if they are slow.
const (
	rememberedRequests = 32
	rememberedSamples  = 3
	rememberedTime     = time.Second
)

func (m *meter) observe(now instant, n int, took time.Duration) {
	if m.count > 0 {
		m.holdUp.observe(now, took, time.Duration(n)*m.cost())
		m.overrun = max(m.overrun-m.overrun/32, took-time.Duration(n)*m.cost())
	}
	m.shortest = min(m.shortest, took)
	if n == 1 { // one alone may just have been a slow request
		m.shortest, m.single = min(took, cmp.Or(m.single, took)), took
	}
	m.newest = took / time.Duration(n)
	m.plateau.observe(n, took)
	if m.plateau.isFixedCost() { // the smaller samples mislead
		m.took, m.count, m.shortest = float64(took), float64(m.plateau.most), took
		return
	}
	weight := min(1, float64(max(rememberedRequests, rememberedSamples*n))/max(m.count, 1))
	weight /= 1 + min(float64(took)/float64(rememberedTime), 0.5)
	// The limit lets it get over one long pause soon.
	earlier := min(m.took, float64(rememberedTime)+m.count*float64(m.newest))
	m.took, m.count = earlier*weight+float64(took), m.count*weight+float64(n)
}

// extend adds to the newest sample.
func (m *meter) extend(n int, took time.Duration) {
	m.took, m.count = m.took+float64(took), m.count+float64(n)
}

func (m *meter) cost() time.Duration { return time.Duration(m.took / max(m.count, 1)) }

// leastCost is not misled by one slow sample, once the next has come.
func (m *meter) leastCost() time.Duration { return min(m.cost(), m.newest) }

// budget is how much work the machine may have ahead of it. A machine may need as long for many requests as for one,
// because it syncs once for a batch or runs queries in parallel. That shows only if it gets more than last time.
func (m *meter) budget() time.Duration { return max(backlogTarget, 2*m.shortest) }

// spare returns the value of forecast.spare.
func (m *meter) spare(cost time.Duration) int { return fitting(2*m.holdUp.length-m.budget(), cost) }

// A plateau is the newest samples that have taken about the same time.
type plateau struct {
	took         time.Duration // of the first
	samples      int
	fewest, most int // requests in a sample
}

// plateauSamplesMin samples with uneven costs seldom agree by chance.
const plateauSamplesMin = 3

func (p *plateau) observe(n int, took time.Duration) {
	if (took - p.took).Abs() >= p.took/8 {
		*p = plateau{took: took, fewest: n}
	}
	p.samples, p.fewest, p.most = p.samples+1, min(p.fewest, n), max(p.most, n)
}

// isFixedCost reports whether the time does not depend on the number of requests. Each batch may wait for a sync, or
// for a slow query.
func (p *plateau) isFixedCost() bool {
	return p.samples >= plateauSamplesMin && p.most >= similar*p.fewest
}

// A holdUp is a delay that the number of requests does not explain: one slow request among cheap ones, or a slow query
// in front of commands. The average spreads it over all requests. With the usual budget, fewer would then start, each
// would look more expensive, and still fewer would start.
type holdUp struct {
	length time.Duration // 0 if there is none
	seenAt instant
}

const (
	holdUpMax     = time.Second
	holdUpKeptFor = 3 * time.Second
)

func (h *holdUp) observe(now instant, took, expected time.Duration) {
	switch {
	case took > backlogTarget && took > similar*expected:
		h.length, h.seenAt = min(took, holdUpMax), now
	case took > h.length*3/2: // more requests have taken more time after all
		h.length = 0
	case took > h.length/2:
		h.seenAt = now
	case now-h.seenAt > holdUpKeptFor:
		h.length = 0
	}
}
