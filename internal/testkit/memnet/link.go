package memnet

import (
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// Quality describes the faults of one direction of a link. The zero Quality is a perfect
// link. A change affects only data that is sent afterwards.
//
//	             packets                         streams
//	Delay        delayed by Delay                delayed by Delay
//	Jitter       delayed by up to Jitter         delayed by up to Jitter
//	             more, so they may be reordered  more, in order
//	Loss         lost                            delayed by a retransmission
//	                                             timeout, which doubles each time
//	Duplicate    delivered twice                 no effect
//	Reorder      delayed by ReorderBy, so that   delayed by ReorderBy, with
//	             later packets overtake them     everything after them
type Quality struct {
	Delay, Jitter time.Duration
	// Loss, Duplicate and Reorder are probabilities from 0 to 1.
	Loss, Duplicate, Reorder float64
	// ReorderBy is 1 ms if zero.
	ReorderBy time.Duration
}

const (
	// retransmitAfter is a stream's first retransmission timeout.
	retransmitAfter = 200 * time.Millisecond
	// retransmitsMax is how many times in a row a segment can be lost.
	retransmitsMax = 6
	reorderBy      = time.Millisecond
)

// link is one direction between two hosts.
type link struct {
	state atomic.Pointer[linkState]
	// Network.mu guards the fields below.
	rng    *rand.Rand // random source for packets and connection attempts
	opened int        // connections opened so far
	own    bool       // SetQuality has set the quality of this link
}

type linkState struct {
	Quality
	cut bool
}

func (l *link) isCut() bool { return l.state.Load().cut }

// lateness returns a random delay for a stream segment that is sent now.
func (l *link) lateness(rng *rand.Rand) time.Duration {
	q := &l.state.Load().Quality
	if *q == (Quality{}) {
		return 0
	}
	d := q.inFlight(rng)
	again := retransmitAfter
	for i := 0; i < retransmitsMax && q.Loss > 0 && rng.Float64() < q.Loss; i++ {
		d += again
		again *= 2
	}
	return d
}

// inFlight returns a random transfer time, without the time for retransmissions.
func (q *Quality) inFlight(rng *rand.Rand) time.Duration {
	d := q.Delay
	if q.Jitter > 0 {
		d += time.Duration(rng.Int64N(int64(q.Jitter) + 1))
	}
	if q.Reorder > 0 && rng.Float64() < q.Reorder {
		if q.ReorderBy > 0 {
			return d + q.ReorderBy
		}
		return d + reorderBy
	}
	return d
}

// link returns a link, and creates it if necessary. The caller holds n.mu.
func (n *Network) link(from, to string) *link {
	p := pair{from, to}
	l := n.links[p]
	if l == nil {
		l = &link{rng: n.newRand(p.String())}
		l.state.Store(&linkState{Quality: n.quality, cut: n.isCut(p)})
		n.links[p] = l
	}
	return l
}

// isCut reports whether a link is cut. A host always reaches itself. The caller holds n.mu.
func (n *Network) isCut(p pair) bool {
	return p.from != p.to && (n.cuts[p] || n.isolated[p.from] || n.isolated[p.to])
}

// SetQuality sets the quality of one direction of a link.
func (n *Network) SetQuality(from, to string, q Quality) {
	n.change(func() {
		l := n.link(from, to)
		l.own = true
		l.state.Store(&linkState{Quality: q, cut: l.isCut()})
	})
}

// SetQualityAll sets the quality of all links, including future ones.
func (n *Network) SetQualityAll(q Quality) {
	n.change(func() {
		n.quality = q
		for _, l := range n.links {
			l.own = false
		}
	})
}

// CutOneWay blocks traffic from one host to another. Packets are lost. Streams stall
// without an error, keep the written data, and continue after Heal. If one end is closed
// while the link is cut, the other end notices only after Heal.
func (n *Network) CutOneWay(from, to string) {
	n.change(func() { n.cuts[pair{from, to}] = true })
}

// Cut blocks traffic between two hosts in both directions.
func (n *Network) Cut(a, b string) {
	n.change(func() { n.cut(a, b) })
}

// cut blocks traffic in both directions. The caller holds n.mu.
func (n *Network) cut(a, b string) { n.cuts[pair{a, b}], n.cuts[pair{b, a}] = true, true }

// Isolate cuts a host off from all other hosts, including future ones.
func (n *Network) Isolate(host string) {
	n.change(func() { n.isolated[host] = true })
}

// Partition cuts the hosts of each side off from the hosts of the other sides. A host that
// is on no side still reaches all hosts.
func (n *Network) Partition(sides ...[]string) {
	n.change(func() {
		for i, side := range sides {
			for _, other := range sides[i+1:] {
				for _, a := range side {
					for _, b := range other {
						n.cut(a, b)
					}
				}
			}
		}
	})
}

// HealBetween reconnects two hosts, unless Isolate separates them.
func (n *Network) HealBetween(a, b string) {
	n.change(func() {
		delete(n.cuts, pair{a, b})
		delete(n.cuts, pair{b, a})
	})
}

// Heal undoes every cut and isolation. The links keep their quality.
func (n *Network) Heal() {
	n.change(func() {
		clear(n.cuts)
		clear(n.isolated)
	})
}

// change calls a function that changes links. Then it wakes all calls that wait for a change of
// the links.
func (n *Network) change(edit func()) {
	n.mu.Lock()
	edit()
	for p, l := range n.links {
		next := linkState{Quality: l.state.Load().Quality, cut: n.isCut(p)}
		if !l.own {
			next.Quality = n.quality
		}
		l.state.Store(&next)
	}
	close(n.changed)
	n.changed = make(chan struct{})
	streams := make([]*stream, 0, len(n.streams))
	for s := range n.streams {
		streams = append(streams, s)
	}
	n.mu.Unlock()
	for _, s := range streams {
		s.in.wake()
		s.out.wake()
	}
}
