package memnet

import (
	"slices"
	"time"
)

// Fault is a fault of some links. Faults may overlap: a link is cut while any of them cuts it,
// their delays and chances add up, and the lowest bandwidth and MTU count.
type Fault struct {
	// From and To are hosts. Nil stands for all hosts.
	From, To []string
	// OneWay leaves the links from To to From as they are.
	OneWay bool
	// Cut blocks the links, as CutOneWay does. With a Port it blocks only the packets to that
	// port, and the connections that it has accepted or would accept.
	Cut  bool
	Port string
	Quality
}

// Inject begins a fault. The result ends it, and leaves the others.
func (n *Network) Inject(f Fault) (undo func()) {
	n.change(func() { n.faults = append(n.faults, &f) })
	return func() {
		n.change(func() { n.faults = slices.DeleteFunc(n.faults, func(other *Fault) bool { return other == &f }) })
	}
}

// Forget drops all that the open connections between two hosts send from now on, as a firewall does that has
// lost its table. Neither end is told. New connections work. With a port, it hits only those that it has accepted.
func (n *Network) Forget(a, b, port string) {
	for _, s := range n.streamsWhere(func(p pair) bool { return p == pair{a, b} || p == pair{b, a} }) {
		if port == "" || s.out.port == port {
			s.out.dropped.Store(true)
			s.in.dropped.Store(true)
		}
	}
	n.change(func() {})
}

// Broken returns how many connections Quality.Break has ended.
func (n *Network) Broken() int { return int(n.broken.Load()) }

// Carried returns how many bytes the links to a host have sent while they had a Bandwidth.
func (n *Network) Carried(to string) (bytes int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for p, l := range n.links {
		if p.to == to {
			l.wire.Lock()
			bytes += l.carried
			l.wire.Unlock()
		}
	}
	return bytes
}

// InFlight returns how long it takes until all that connections have sent is due. The end of a fault
// does not hurry what it has delayed.
func (n *Network) InFlight() (longest time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for s := range n.streams {
		s.in.mu.Lock()
		longest = max(longest, time.Until(s.in.lastDue))
		s.in.mu.Unlock()
	}
	return longest
}

// addTo adds the fault to the state of a link, if it is one of its links.
func (f *Fault) addTo(p pair, s *linkState) {
	if !f.covers(p.from, p.to) && (f.OneWay || !f.covers(p.to, p.from)) {
		return
	}
	if f.Cut && f.Port == "" {
		s.cut = true
	} else if f.Cut {
		s.cutPorts = append(s.cutPorts, f.Port)
	}
	either := func(a, b float64) float64 { return a + b - a*b }
	s.Delay, s.Jitter, s.ReorderBy = s.Delay+f.Delay, s.Jitter+f.Jitter, max(s.ReorderBy, f.ReorderBy)
	s.Loss, s.Duplicate = either(s.Loss, f.Loss), either(s.Duplicate, f.Duplicate)
	s.Reorder, s.Break = either(s.Reorder, f.Reorder), either(s.Break, f.Break)
	if f.Bandwidth > 0 && (s.Bandwidth == 0 || f.Bandwidth < s.Bandwidth) {
		s.Bandwidth = f.Bandwidth
	}
	if f.MTU > 0 && (s.MTU == 0 || f.MTU < s.MTU) {
		s.MTU = f.MTU
	}
}

func (f *Fault) covers(from, to string) bool {
	return (f.From == nil || slices.Contains(f.From, from)) && (f.To == nil || slices.Contains(f.To, to))
}
