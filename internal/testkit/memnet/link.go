package memnet

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"sync"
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
//	Bandwidth    wait for their turn, and are    take turns with the link's other
//	             lost if that takes a second     connections
//	Break        no effect                       reset at some byte of a write
//	MTU          lost if they are longer         stall at a longer write, until the
//	                                             link carries it
type Quality struct {
	Delay, Jitter time.Duration
	// Loss, Duplicate and Reorder are probabilities from 0 to 1.
	Loss, Duplicate, Reorder float64
	// ReorderBy is 1 ms if zero.
	ReorderBy time.Duration
	// RetransmitAfter is a stream's first retransmission timeout; 200 ms if zero.
	RetransmitAfter time.Duration
	// Window is how many bytes a stream can have on their way; 64 KiB if zero.
	Window int
	// Bandwidth is in bytes a second; zero is no limit.
	Bandwidth int
	// Break is the probability that a write is a connection's last. The writer sees it succeed. The
	// reader gets none of its bytes, some, or all. Then both ends are reset.
	Break float64
	// MTU is the most bytes of data in a packet that arrives; zero is no limit. Nobody tells the sender.
	MTU int
}

const (
	// retransmitAfter is a stream's first retransmission timeout.
	retransmitAfter = 200 * time.Millisecond
	// retransmitsMax is how many times in a row a segment can be lost.
	retransmitsMax = 6
	reorderBy      = time.Millisecond
	// packetWaitMax is how long a packet may wait for a link with a Bandwidth.
	packetWaitMax = time.Second
)

// link is one direction between two hosts.
type link struct {
	state atomic.Pointer[linkState]
	// Network.mu guards the fields below.
	rng    *rand.Rand // random source for packets and connection attempts
	opened int        // connections opened so far
	own    bool       // SetQuality has set the quality of this link
	usual  Quality    // what SetQuality has set

	wire      sync.Mutex // guards the fields below
	busyUntil time.Time  // the link has then sent all that it has begun
	carried   int        // bytes that it has sent while it had a Bandwidth
}

type linkState struct {
	Quality
	cut      bool
	cutPorts []string
}

// isCut reports whether the link is cut for the traffic of a port.
func (l *link) isCut(port string) bool {
	s := l.state.Load()
	return s.cut || slices.Contains(s.cutPorts, port)
}

// swallows reports whether a packet of so many bytes is too long for the link.
func (l *link) swallows(bytes int) bool {
	mtu := l.state.Load().MTU
	return mtu > 0 && bytes > mtu
}

// occupy gives the link to some bytes, after those that have it already. It returns when they
// will have been sent.
func (l *link) occupy(bytes, bandwidth int) time.Time {
	l.wire.Lock()
	defer l.wire.Unlock()
	if now := time.Now(); l.busyUntil.Before(now) {
		l.busyUntil = now
	}
	l.carried += bytes
	l.busyUntil = l.busyUntil.Add(time.Duration(bytes) * time.Second / time.Duration(bandwidth))
	return l.busyUntil
}

// backlog returns how long new bytes would wait for the link.
func (l *link) backlog() time.Duration {
	l.wire.Lock()
	defer l.wire.Unlock()
	return time.Until(l.busyUntil)
}

// lateness returns a random delay for a stream segment that is sent now.
func (l *link) lateness(rng *rand.Rand) time.Duration {
	q := &l.state.Load().Quality
	if *q == (Quality{}) {
		return 0
	}
	d := q.inFlight(rng)
	again := cmp.Or(q.RetransmitAfter, retransmitAfter)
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
		l.state.Store(n.stateOf(p, l))
		n.links[p] = l
	}
	return l
}

// stateOf adds up all that has been done to a link. A host always reaches itself. The caller
// holds n.mu.
func (n *Network) stateOf(p pair, l *link) *linkState {
	s := &linkState{Quality: n.quality}
	if l.own {
		s.Quality = l.usual
	}
	if p.from != p.to {
		s.cut = n.cuts[p] || n.isolated[p.from] || n.isolated[p.to]
		for _, f := range n.faults {
			f.addTo(p, s)
		}
	}
	return s
}

// SetQuality sets the quality of one direction of a link.
func (n *Network) SetQuality(from, to string, q Quality) {
	n.change(func() {
		l := n.link(from, to)
		l.own, l.usual = true, q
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

// Heal undoes every cut and isolation, but no Fault. The links keep their quality.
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
	defer n.mu.Unlock()
	edit()
	for p, l := range n.links {
		l.state.Store(n.stateOf(p, l))
	}
	close(n.changed)
	n.changed = make(chan struct{})
	for s := range n.streams {
		s.in.wake()
		s.out.wake()
		s.review()
	}
}
