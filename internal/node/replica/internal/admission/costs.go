package admission

import (
	"maps"
	"time"
)

const (
	// Costs within a factor of similar count as equal, because estimates are no more exact than that.
	similar = 2
	// The range of a request's size.
	sizeMin, sizeMax = 1.0 / 16, 256
	// A client's cost is forgotten after one or two periods of costsKeptFor without a sample.
	costsKeptFor = 10 * time.Second
	// trackedMax bounds the clients with a cost, and the requests that are followed.
	trackedMax = 4096
)

// clientCosts estimates what the requests of each client cost. The machine is timed only for whole batches. Their time
// is divided in proportion to the estimates so far, which approach the truth as the mix of the batches varies.
//
// Only requests that have waited are followed, so this costs nothing until the machine is contended.
type clientCosts struct {
	underWay []started // by rising number
	extraSum int       // over underWay
	byClient map[uint64]clientCost
	prunedAt instant
}

// started is a request with its place in the order in which the machine gets them. For a command that is a forecast,
// which the framework's own entries and refused commands can shift.
type started struct {
	number, client uint64
	extra          int // as estimated at its start
}

type clientCost struct {
	newest, previous time.Duration // samples; previous is 0 after the first
	at               instant
}

// size returns the cost of a client's request, in average requests. It differs from 1 only as far as two samples agree,
// because one may include a pause of the machine.
func (c *clientCosts) size(client uint64, average time.Duration) float64 {
	known := c.byClient[client]
	low, high := min(known.newest, known.previous), max(known.newest, known.previous)
	size := float64(min(max(average, low), high)) / float64(max(average, 1))
	if low == 0 || size > 1.0/similar && size < similar {
		return 1
	}
	return min(max(size, sizeMin), sizeMax)
}

// extra returns by how many average requests a client's request exceeds one.
func (c *clientCosts) extra(client uint64, average time.Duration) int {
	return max(0, int(c.size(client, average))-1)
}

// dropFrom forgets the requests from a number on, because they will not reach the machine.
func (c *clientCosts) dropFrom(number uint64) {
	for len(c.underWay) > 0 && c.underWay[len(c.underWay)-1].number >= number {
		c.extraSum -= c.underWay[len(c.underWay)-1].extra
		c.underWay = c.underWay[:len(c.underWay)-1]
	}
}

// correct adds to a forecast what the requests under way cost above the average.
func (c *clientCosts) correct(f forecast) forecast {
	if f.idle {
		return f
	}
	return f.after(c.extraSum)
}

func (c *clientCosts) start(s started) {
	if len(c.underWay) < trackedMax {
		c.underWay = append(c.underWay, s)
		c.extraSum += s.extra
	}
}

// observe records that the machine has needed some time for the n requests up to a number.
func (c *clientCosts) observe(now instant, through uint64, n int, took time.Duration) {
	if now-c.prunedAt >= costsKeptFor {
		maps.DeleteFunc(c.byClient, func(_ uint64, known clientCost) bool { return now-known.at >= costsKeptFor })
		c.prunedAt = now
	}
	if len(c.underWay) == 0 {
		return
	}
	mean := max(float64(took)/float64(n), 1)
	total, weights := mean*float64(n), map[uint64]float64{}
	for ; len(c.underWay) > 0 && c.underWay[0].number <= through; c.underWay = c.underWay[1:] {
		client, weight := c.underWay[0].client, mean
		if known, ok := c.byClient[client]; ok {
			weight = max(float64(known.newest), mean*sizeMin) // or a cheap client could never become expensive
		}
		weights[client] = weight
		total += weight - mean
		c.extraSum -= c.underWay[0].extra
	}
	for client, weight := range weights {
		c.update(now, client, time.Duration(float64(took)*weight/total))
	}
}

func (c *clientCosts) update(now instant, client uint64, sample time.Duration) {
	if known, ok := c.byClient[client]; ok || len(c.byClient) < trackedMax {
		c.byClient[client] = clientCost{max(sample, 1), known.newest, now}
	}
}
