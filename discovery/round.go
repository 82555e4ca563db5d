package discovery

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

// Limits of one search round.
const (
	roundAddrsMax = 256
	roundParallel = 8
)

// Names of the sources that do not come from the configuration.
const (
	sourceRejoin  = "rejoin file"
	sourceFailed  = "failed member"
	sourceMembers = "member"
)

// target is one address to try.
type target struct {
	source string
	addr   netip.AddrPort
}

// A round tries each address of several sources once. No source waits for another, so a silent name server delays only the
// sources that need it.
type round struct {
	p     *Pool
	ctx   context.Context
	slots chan struct{} // one for each running attempt

	mu      sync.Mutex
	seen    map[netip.AddrPort]bool
	claimed int
	listing listing
}

func newRound(ctx context.Context, p *Pool) *round {
	return &round{p: p, ctx: ctx, slots: make(chan struct{}, roundParallel), seen: map[netip.AddrPort]bool{}}
}

// tryAll tries the addresses that this node knows and those of the configured sources, and returns the results.
func (p *Pool) tryAll(ctx context.Context, contactMembers bool) ([]JoinTry, listing) {
	r := newRound(ctx, p)
	known := r.knownAddrs(contactMembers)
	p.members.beginListing(p.transport.ring.Load().plain() == nil)
	var tries []JoinTry
	var knownTried sync.WaitGroup
	knownTried.Go(func() { tries = known.try() })
	configured := r.trySources(p.sources, func() { p.search.sourcesAsked.Add(1) })
	knownTried.Wait()
	r.listing.others = slices.Compact(slices.Sorted(slices.Values(r.listing.others)))
	return slices.Concat(configured, tries), r.listing
}

// knownAddrs must be called before the round has other goroutines.
func (r *round) knownAddrs(contactMembers bool) *collector {
	c := &collector{round: r}
	for _, m := range r.p.members.snapshot() {
		switch {
		case m.name == r.p.cfg.Name || m.status == Left:
		case m.status == Failed:
			c.add(sourceFailed, m.addr)
		case contactMembers:
			c.add(sourceMembers, m.addr)
		default:
			r.seen[m.addr] = true // already a member
		}
	}
	addrs, err := r.p.rejoin.load()
	c.failed(sourceRejoin, "", err)
	c.names(sourceRejoin, addrs)
	return c
}

// trySources asks all sources at once, and calls onAsked for each before it tries that one's addresses. The results are in
// the order of the sources.
func (r *round) trySources(sources []Discoverer, onAsked func()) []JoinTry {
	tries := make([][]JoinTry, len(sources))
	var wg sync.WaitGroup
	for i, s := range sources {
		wg.Go(func() {
			c := &collector{round: r}
			addrs, err := s.Addrs(r.ctx)
			c.failed(s.String(), "", err)
			found := c.names(s.String(), addrs)
			r.p.members.noteListed(found)
			r.noteListed(found, err != nil, slices.ContainsFunc(c.tries, func(t JoinTry) bool { return t.Err != "" }))
			onAsked()
			tries[i] = c.try()
		})
	}
	wg.Wait()
	return slices.Concat(tries...)
}

func (r *round) noteListed(addrs []netip.AddrPort, hasFailedSource, hasFailure bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l := &r.listing
	l.hasFailedSource, l.hasFailure = l.hasFailedSource || hasFailedSource, l.hasFailure || hasFailure
	for _, addr := range addrs {
		if r.p.list.Load().own[addr] {
			l.hasSelf = true
		} else {
			l.others = append(l.others, addr.String())
		}
	}
}

// claim reports whether an address is new in this round, and within its limit.
func (r *round) claim(addr netip.AddrPort) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.seen[addr] || r.claimed >= roundAddrsMax {
		return false
	}
	r.seen[addr] = true
	r.claimed++
	return true
}

// A collector gathers the addresses of one source. It also has the results that are known without an attempt: failed
// lookups, and this node's own addresses.
type collector struct {
	*round
	targets []target
	tries   []JoinTry
}

func (c *collector) try() []JoinTry { return append(c.tries, c.tryTargets(c.targets)...) }

func (c *collector) failed(source, addr string, err error) {
	if err == nil || c.ctx.Err() != nil {
		return
	}
	c.p.metrics.failures.Inc()
	c.tries = append(c.tries, JoinTry{Source: source, Addr: addr, At: time.Now(), Err: strings.ReplaceAll(err.Error(), "\n", "; ")})
}

// names resolves addresses, all at once, and adds them. It returns them all, including those that the round already has.
func (c *collector) names(source string, addrs []string) []netip.AddrPort {
	found, errs := make([][]netip.AddrPort, len(addrs)), make([]error, len(addrs))
	var lookups sync.WaitGroup
	for i, a := range addrs {
		lookups.Go(func() { found[i], errs[i] = resolveJoinAddr(c.ctx, c.p.cfg.Resolver, a) })
	}
	lookups.Wait()
	for i, a := range addrs {
		c.failed(source, a, errs[i])
		for _, addr := range found[i] {
			c.add(source, addr)
		}
	}
	return slices.Concat(found...)
}

func resolveJoinAddr(ctx context.Context, r Resolver, addr string) (found []netip.AddrPort, _ error) {
	host, port, err := splitAddr(addr, defaultPort)
	if err != nil {
		return nil, err
	} else if port == 0 {
		return nil, invalid("join address %q: port 0 cannot be joined", addr)
	}
	ctx, cancel := context.WithTimeout(ctx, dnsTimeout)
	defer cancel()
	ips, err := lookup(ctx, r, cmp.Or(host, "localhost"))
	for _, ip := range ips {
		found = append(found, netip.AddrPortFrom(ip, port))
	}
	return found, err
}

func (c *collector) add(source string, addr netip.AddrPort) {
	switch {
	case !c.claim(addr):
	case c.p.list.Load().own[addr]:
		c.tries = append(c.tries, JoinTry{Source: source, Addr: addr.String(), At: time.Now(), Self: true})
	default:
		c.targets = append(c.targets, target{source, addr})
	}
}

// tryTargets tries the addresses, a few in parallel, and returns the results. If r.ctx ends, it
// starts no further attempt, and waits for those that run. It then returns the results of all
// attempts that were started.
//
// An address may lead back to this node although it is not in presence.own. tryTargets notices this
// because memberTable.echoes has changed.
func (r *round) tryTargets(targets []target) []JoinTry {
	p := r.p
	tries := make([]JoinTry, len(targets))
	echoes := p.members.echoes.Load()
	started := 0
	var wg sync.WaitGroup
	for i, t := range targets {
		select {
		case r.slots <- struct{}{}:
		case <-r.ctx.Done():
		}
		if r.ctx.Err() != nil {
			break
		}
		started++
		wg.Go(func() {
			defer func() { <-r.slots }()
			_, err := p.list.Load().Join([]string{t.addr.String()})
			tries[i] = JoinTry{Source: t.source, Addr: t.addr.String(), At: time.Now(), OK: err == nil}
			tries[i].Err, tries[i].Misfit = p.joinError(err)
		})
	}
	wg.Wait()
	tries = tries[:started]
	onlySelf := p.members.echoes.Load() != echoes && p.aliveOthers() == 0
	for i := range tries {
		t := &tries[i]
		switch {
		case !t.OK:
			p.metrics.failures.Inc()
		case onlySelf:
			t.OK, t.Self = false, true
		default:
			p.metrics.joins.Inc()
		}
	}
	return tries
}
