package discovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// Limits of one search round.
const (
	roundAddrsMax = 256
	roundParallel = 8
)

// JoinStatus is the state of the search for other nodes.
type JoinStatus struct {
	// Joined: at least one other node is alive in the pool.
	Joined bool
	// Rounds is the number of completed rounds. Next is when the next round starts.
	Rounds int
	Next   time.Time
	// Tries are the attempts of the latest completed round.
	Tries []JoinTry
	// Clash, if not empty, says why other nodes may refuse this node.
	Clash string
}

// JoinTry is the result of trying one address, or of a source that returned no address.
type JoinTry struct {
	Source string
	Addr   string
	At     time.Time
	OK     bool
	// Self: the address turned out to be this node's own.
	Self bool
	// Err is the error, if the attempt failed.
	Err string
	// Misfit: the gossip settings of the two nodes differ. Retrying does not help until the
	// settings of one node are changed.
	Misfit bool
}

// search is the state of searchLoop.
type search struct {
	again chan struct{} // capacity 1: this node has a new address, so the search begins anew

	mu       sync.Mutex
	rounds   int
	next     time.Time
	tries    []JoinTry
	searched bool
}

// target is one address to try.
type target struct {
	source string
	addr   netip.AddrPort
}

// searchLoop searches for other nodes as long as this node is in the pool. While it is alone,
// the pauses grow. Once it has found another node, it regularly tries addresses that belong to
// no member. That merges pools that formed separately, and finds failed members again.
func (p *Pool) searchLoop(ctx context.Context) {
	roundsAlone := 0
	membersContacted := false
	for {
		contactMembers := !membersContacted && p.aliveOthers() > 0
		p.searchRound(ctx, contactMembers)
		if p.aliveOthers() == 0 {
			roundsAlone, membersContacted = roundsAlone+1, false
		} else {
			roundsAlone, membersContacted = 0, contactMembers || membersContacted
		}
		pause := p.searchPause(roundsAlone, membersContacted)
		p.search.mu.Lock()
		p.search.next = time.Now().Add(pause)
		p.search.mu.Unlock()
		timer := time.NewTimer(pause)
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case <-p.search.again:
			timer.Stop()
			roundsAlone, membersContacted = 0, false
		case <-timer.C:
		}
	}
}

// aliveOthers counts the other members that are alive.
func (p *Pool) aliveOthers() int {
	n := 0
	for _, r := range p.members.snapshot() {
		if r.status == Alive && r.name != p.cfg.Name {
			n++
		}
	}
	return n
}

// searchPause is the pause before the next round, with 20 % jitter.
func (p *Pool) searchPause(roundsAlone int, membersContacted bool) time.Duration {
	t := p.cfg.Timing
	d := t.JoinSteady
	switch {
	case roundsAlone > 0:
		d = t.JoinMin << min(roundsAlone-1, 20)
		if d <= 0 || d > t.JoinMax {
			d = t.JoinMax
		}
		// The other nodes probably refuse this node because they still count its previous
		// process as alive. They will soon declare that process failed, so retry soon.
		if _, clash := p.members.ownConflict(); clash {
			d = min(d, 2*t.JoinMin)
		}
	case !membersContacted:
		d = t.JoinMin
	}
	return time.Duration(float64(d) * (0.8 + 0.4*rand.Float64()))
}

// searchRound tries every address once. With contactMembers it also contacts the known
// members, so that they learn of this node directly.
func (p *Pool) searchRound(ctx context.Context, contactMembers bool) {
	targets, tries := p.targets(ctx, contactMembers)
	tries = append(tries, p.tryTargets(ctx, targets)...)
	if ctx.Err() != nil {
		return
	}
	s := &p.search
	s.mu.Lock()
	s.rounds++
	s.tries = tries
	first := !s.searched
	s.searched = true
	s.mu.Unlock()
	if first {
		p.members.mu.Lock()
		p.members.membersChanged()
		p.members.mu.Unlock()
	}
	p.logFailures(tries)
}

// logFailures logs failed attempts, as warnings while no other node is found.
func (p *Pool) logFailures(tries []JoinTry) {
	var why []string
	for _, t := range tries {
		if t.Err != "" {
			why = append(why, strings.TrimSpace(t.Source+" "+t.Addr)+": "+t.Err)
		}
	}
	if len(why) == 0 {
		return
	}
	level := slog.LevelDebug
	if p.aliveOthers() == 0 {
		level = slog.LevelWarn
	}
	p.log.Log(context.Background(), level, "some join addresses failed; they will be retried",
		"failed", len(why), "tried", len(tries), "errors", strings.Join(why[:min(len(why), 3)], "; "))
}

// Names of the sources that do not come from the configuration.
const (
	sourceRejoin  = "rejoin file"
	sourceFailed  = "failed member"
	sourceMembers = "member"
)

// targets collects the addresses to try from all sources. It also returns the results that are
// known without an attempt: failed sources and this node's own addresses.
func (p *Pool) targets(ctx context.Context, contactMembers bool) (targets []target, tries []JoinTry) {
	c := &collector{p: p, ctx: ctx, seen: map[netip.AddrPort]bool{}}
	records := p.members.snapshot()
	for i := range records {
		r := &records[i]
		switch {
		case r.name == p.cfg.Name || r.status == Left:
		case r.status == Failed:
			c.add(sourceFailed, r.addr)
		case contactMembers:
			c.add(sourceMembers, r.addr)
		default:
			c.seen[r.addr] = true // already a member
		}
	}
	c.listed = map[netip.AddrPort]bool{}
	for _, s := range p.sources {
		addrs, err := s.Addrs(ctx)
		c.failed(s.String(), "", err)
		c.names(s.String(), addrs)
	}
	p.members.mu.Lock()
	p.members.second.encrypted = p.transport.ring.Load().plain() == nil
	p.members.second.listed, c.listed = c.listed, nil
	p.members.mu.Unlock()
	addrs, err := p.rejoin.load()
	c.failed(sourceRejoin, "", err)
	c.names(sourceRejoin, addrs)
	return c.targets, c.tries
}

// collector gathers distinct addresses from several sources.
type collector struct {
	p       *Pool
	ctx     context.Context
	seen    map[netip.AddrPort]bool
	listed  map[netip.AddrPort]bool // unless nil, it also gets the addresses that were seen before
	targets []target
	tries   []JoinTry
}

func (c *collector) failed(source, addr string, err error) {
	if err == nil || c.ctx.Err() != nil {
		return
	}
	c.p.metrics.failures.Inc()
	c.tries = append(c.tries, JoinTry{Source: source, Addr: addr, At: time.Now(), Err: strings.ReplaceAll(err.Error(), "\n", "; ")})
}

// names resolves addresses. A host with several IP addresses adds all of them.
func (c *collector) names(source string, addrs []string) {
	for _, a := range addrs {
		host, port, err := splitAddr(a, DefaultPort)
		if err == nil && port == 0 {
			err = invalid("join address %q: port 0 cannot be joined", a)
		}
		if err != nil {
			c.failed(source, a, err)
			continue
		}
		host = cmp.Or(host, "localhost")
		ctx, cancel := context.WithTimeout(c.ctx, dnsTimeout)
		ips, err := lookup(ctx, c.p.cfg.Resolver, host)
		cancel()
		c.failed(source, a, err)
		for _, ip := range ips {
			c.add(source, netip.AddrPortFrom(ip, port))
		}
	}
}

func (c *collector) add(source string, addr netip.AddrPort) {
	if c.listed != nil && len(c.listed) < roundAddrsMax {
		c.listed[addr] = true
	}
	if c.seen[addr] || len(c.targets) >= roundAddrsMax {
		return
	}
	c.seen[addr] = true
	if c.p.list.Load().own[addr] {
		c.tries = append(c.tries, JoinTry{Source: source, Addr: addr.String(), At: time.Now(), Self: true})
		return
	}
	c.targets = append(c.targets, target{source, addr})
}

// tryTargets tries the addresses, a few in parallel, and returns the results. If ctx ends, it
// starts no further attempt, and waits for those that run. It then returns the results of all
// attempts that were started.
//
// An address may lead back to this node although it is not in presence.own. tryTargets notices this
// because memberTable.echoes has changed.
func (p *Pool) tryTargets(ctx context.Context, targets []target) []JoinTry {
	tries := make([]JoinTry, len(targets))
	slots := make(chan struct{}, roundParallel)
	echoes := p.members.echoes.Load()
	started := 0
	var wg sync.WaitGroup
	for i, t := range targets {
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			break
		}
		started++
		wg.Go(func() {
			defer func() { <-slots }()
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

// settingErrors maps memberlist's error texts to explanations, because memberlist has no error
// types. The last three texts mean that the other side closed the connection without an answer. A
// node with another gossip label does this.
var settingErrors = []struct{ theirs, ours string }{
	{"remote state is not encrypted", "this node encrypts gossip and that one does not: compare gossip.encrypt and gossip.encrypt_file"},
	{"remote state is encrypted", "that node encrypts gossip and this one does not: compare gossip.encrypt and gossip.encrypt_file"},
	{"installed keys could decrypt", "that node has another gossip key: compare gossip.encrypt and gossip.encrypt_file"},
	{"EOF", closedAtOnce},
	{"connection reset", closedAtOnce},
	{"forcibly closed", closedAtOnce}, // on Windows
}

const closedAtOnce = "it closes the connection without an answer: its gossip label differs from this node's (%q), or this is not a gossip port: compare gossip.label"

// joinError explains a failed attempt, and reports whether the cause is a difference in
// settings.
func (p *Pool) joinError(err error) (why string, settingsDiffer bool) {
	why = oneLine(err)
	for _, m := range settingErrors {
		if strings.Contains(why, m.theirs) {
			return strings.ReplaceAll(m.ours, "%q", strconv.Quote(p.cfg.Label)), true
		}
	}
	return why, false
}

// oneLine joins memberlist's list of errors on one line.
func oneLine(err error) string {
	if err == nil {
		return ""
	}
	var several interface{ WrappedErrors() []error }
	if errors.As(err, &several) {
		var parts []string
		for _, e := range several.WrappedErrors() {
			parts = append(parts, strings.TrimSpace(e.Error()))
		}
		return strings.Join(parts, "; ")
	}
	return err.Error()
}

// Join tries the given addresses without waiting for the next search round. It accepts the same
// forms of addresses as ParseSource. It returns how many answered, or an error if none did.
func (p *Pool) Join(ctx context.Context, addrs []string) (int, error) {
	if len(addrs) == 0 {
		return 0, invalid("no address to join was given")
	}
	p.leave.Lock()
	left := p.left
	p.leave.Unlock()
	if left {
		return 0, engine.ErrStopped.Because("this node has left the gossip pool")
	}
	c := &collector{p: p, ctx: ctx, seen: map[netip.AddrPort]bool{}}
	for _, a := range addrs {
		s, err := parseSource(a, p.cfg.Resolver)
		if err != nil {
			return 0, err
		}
		found, err := s.Addrs(ctx)
		c.failed(a, "", err)
		c.names(a, found)
	}
	done := make(chan []JoinTry, 1)
	if !p.tasks.run(func() { done <- p.tryTargets(ctx, c.targets) }) {
		return 0, errClosed
	}
	select {
	case tries := <-done:
		if n, err := countJoined(append(c.tries, tries...)); n > 0 || ctx.Err() == nil {
			return n, err
		}
	case <-ctx.Done():
	}
	return 0, engine.ErrDeadline.Because("join: %v; attempts already started continue", ctx.Err())
}

func countJoined(tries []JoinTry) (int, error) {
	n := 0
	var why []string
	for _, t := range tries {
		switch {
		case t.OK:
			n++
		case t.Self:
			why = append(why, t.Addr+" is this node itself")
		case t.Addr == "":
			why = append(why, t.Source+": "+t.Err)
		default:
			why = append(why, t.Addr+": "+t.Err)
		}
	}
	if n > 0 {
		return n, nil
	}
	if len(why) == 0 {
		why = append(why, "the sources returned no address")
	}
	return 0, fmt.Errorf("join: no other node answered: %s", strings.Join(why, "; "))
}

// JoinStatus returns the state of the search.
func (p *Pool) JoinStatus() JoinStatus {
	joined := p.aliveOthers() > 0
	clash, _ := p.members.ownConflict()
	s := &p.search
	s.mu.Lock()
	defer s.mu.Unlock()
	return JoinStatus{Joined: joined, Rounds: s.rounds, Next: s.next, Tries: slices.Clone(s.tries), Clash: clash.Text}
}

// Searched reports whether every source has been tried once.
func (p *Pool) Searched() bool {
	p.search.mu.Lock()
	defer p.search.mu.Unlock()
	return p.search.searched
}
