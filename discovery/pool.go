package discovery

import (
	"cmp"
	"context"
	"errors"
	"log"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/hlog"
	"github.com/diarchy/diarchy/storage"
)

// Pool is this node's membership in the gossip pool. Its methods are safe for
// concurrent use.
type Pool struct {
	cfg     Config
	log     *slog.Logger
	members *memberTable
	list    atomic.Pointer[presence]
	// transport carries memberlist's packets and streams.
	transport *transport
	keyFile   keyFile
	metrics   *metrics
	ctx       context.Context
	stop      context.CancelFunc
	tasks     tasks

	bound netip.AddrPort // where the sockets listen
	ports [2]advertisedPort
	own   atomic.Pointer[ownAddresses]

	book      *addressBook
	isSettled atomic.Bool // gossip has had the time to find the nodes that run

	sources []Discoverer
	rejoin  rejoinFile
	search  search

	leave      sync.Mutex // held during Leave and Close
	left       bool
	closed     bool
	stopSearch context.CancelFunc // ends searchLoop, catchUpLoop and followNames when the node leaves
}

// Start opens the gossip port and starts the search for other nodes. It fails if the
// configuration is wrong or the port is in use; then nothing stays open. Finding no
// other node is not an error: the search continues (see JoinStatus).
func Start(c Config) (*Pool, error) {
	p, err := prepare(c)
	if err != nil {
		return nil, err
	}
	if err := p.open(); err != nil {
		p.metrics.unregister()
		return nil, err
	}
	p.ctx, p.stop = context.WithCancel(context.Background())
	searching, end := context.WithCancel(p.ctx)
	p.stopSearch = end
	p.tasks.run(p.maintainLoop)
	p.tasks.run(p.publishLoop)
	p.tasks.run(func() { p.searchLoop(searching) })
	p.tasks.run(func() { p.catchUpLoop(searching) })
	p.tasks.run(func() { p.followNames(searching) })
	return p, nil
}

// tasks runs the pool's goroutines. The method "end" waits for them. After a call of "end", no
// new goroutine starts.
type tasks struct {
	mu    sync.Mutex
	ended bool
	wg    sync.WaitGroup
}

func (t *tasks) run(f func()) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.ended {
		t.wg.Go(f)
	}
	return !t.ended
}

func (t *tasks) end() {
	t.mu.Lock()
	t.ended = true
	t.mu.Unlock()
	t.wg.Wait()
}

// prepare validates the configuration before any socket is opened.
func prepare(c Config) (*Pool, error) {
	c.Timing = c.Timing.withDefaults()
	c.Resolver = cmp.Or[Resolver](c.Resolver, net.DefaultResolver)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if err := c.check(); err != nil {
		return nil, err
	}
	fsys := cmp.Or(c.FS, storage.OS)
	p := &Pool{cfg: c, log: c.Logger, rejoin: rejoinIn(fsys, c.DataDir), book: loadAddressBook(fsys, c.DataDir)}
	p.search.again = make(chan struct{}, 1)
	for _, s := range c.Join {
		d, err := parseSource(s, c.Resolver)
		if err != nil {
			return nil, err
		}
		p.sources = append(p.sources, d)
	}
	var err error
	if c.KeyFile != "" {
		if p.cfg.Keys, err = LoadKeys("", c.KeyFile); err != nil {
			return nil, err
		}
	}
	p.keyFile.path = c.KeyFile
	p.metrics, err = newMetrics(c.Metrics)
	return p, err
}

// open opens the sockets and starts memberlist.
func (p *Pool) open() error {
	ctx, cancel := context.WithTimeout(context.Background(), dnsTimeout)
	defer cancel()
	ip, port, err := resolveBind(ctx, p.cfg.Resolver, p.cfg.Bind)
	if err != nil {
		return err
	}
	ring, err := newKeyring(p.cfg.Label, p.cfg.Keys)
	if err != nil {
		return err
	}
	filter := newLogFilter(hlog.New(p.log, "memberlist", slog.LevelDebug).StandardWriter(nil), p.metrics)
	logger := log.New(filter, "", 0)
	sockets, bound, err := p.listen(ip, port, logger)
	if err != nil {
		return err
	}
	t := newTransport(sockets, ring, logger, p.metrics.refused[refusedConnections])
	t.cut, t.delay = p.cfg.Cut, p.cfg.Delay
	p.transport, p.bound = t, bound
	if err := p.start(ctx); err != nil {
		_ = t.Shutdown()
		return err
	}
	return nil
}

func (p *Pool) listen(ip netip.Addr, port uint16, logger *log.Logger) (Sockets, netip.AddrPort, error) {
	if p.cfg.Listen == nil {
		return listen(ip, port, logger)
	}
	at := netip.AddrPortFrom(ip, port)
	s, err := p.cfg.Listen(at)
	return s, at, err
}

func (p *Pool) start(ctx context.Context) error {
	p.ports = advertisedPorts(&p.cfg, p.bound.Addr())
	ips, problems := resolvePorts(ctx, p.cfg.Resolver, p.ports, p.book.content.Own.Ports)
	for _, problem := range problems {
		if !problem.Kept.IsValid() {
			return invalid("%s: %v", problem.Setting, problem)
		}
	}
	advertise, err := gossipAddr(p.cfg.Advertise, ips[0], p.bound)
	if err != nil {
		return err
	}
	meta, err := p.ownMeta(advertise.Addr(), ips[1])
	if err != nil {
		return err
	}
	p.members, err = newMemberTable(record{name: p.cfg.Name, addr: advertise, meta: meta}, p.cfg.Timing, p.metrics)
	if err != nil {
		return invalid("%v", err)
	}
	p.members.levelMin = p.cfg.LevelMin
	if err := p.appear(advertise); err != nil {
		return err
	}
	p.setOwn(advertise.Addr(), ips[1], problems)
	p.book.startAt(p.location())
	p.log.Info("gossip runs", "name", p.cfg.Name, "node", p.cfg.ID, "bind", p.bound, "advertise", advertise,
		"label", p.cfg.Label, "keys", p.Keys())
	return nil
}

// ownMeta returns the metadata that this node publishes. See setAddrs for peerIP.
func (p *Pool) ownMeta(advertise, peerIP netip.Addr) (Meta, error) {
	id, err := engine.ParseUUID(string(p.cfg.ID))
	if err != nil {
		return Meta{}, err
	}
	m := Meta{ID: id, Cluster: p.cfg.Cluster, Run: rand.Uint64()}
	m.Version = p.cfg.Version[:min(len(p.cfg.Version), versionBytesMax)]
	if m.Cluster != (engine.UUID{}) {
		m.Agreement = Agreement{Phase: PhaseFormed, Cluster: m.Cluster}
	}
	if p.cfg.ClientAddr != "" {
		if _, err = completeAddr("client address", p.cfg.ClientAddr, advertise); err != nil {
			return Meta{}, err
		}
	}
	peer, err := completeAddr("peer address", p.cfg.PeerAddr, advertise)
	if err != nil {
		return Meta{}, err
	}
	_, port, err := splitAddr(peer, 0)
	if err != nil {
		return Meta{}, err
	}
	m.Peer = netip.AddrPortFrom(netip.Addr{}, port)
	p.setAddrs(&m, advertise, peerIP)
	return m, nil
}

// setAddrs sets the hosts in this node's metadata. peerIP is zero if Config.PeerAddr has no host.
func (p *Pool) setAddrs(m *Meta, gossipIP, peerIP netip.Addr) {
	if peerIP == gossipIP {
		peerIP = netip.Addr{}
	}
	m.Peer = netip.AddrPortFrom(peerIP, m.Peer.Port())
	m.Client, _ = completeAddr("client address", p.cfg.ClientAddr, gossipIP) // ownMeta has checked it; none stays none
}

// Members returns all known nodes, including this one, sorted by name. It leaves out
// nodes of other clusters.
func (p *Pool) Members() []Member {
	records := p.members.snapshot()
	out := make([]Member, len(records))
	for i := range records {
		out[i] = p.memberOf(&records[i])
	}
	return out
}

func (p *Pool) memberOf(r *record) Member {
	return Member{
		ID: engine.NodeID(r.meta.ID.String()), Name: r.name,
		GossipAddr: r.addr.String(), PeerAddr: r.peerAddr(), ClientAddr: r.meta.Client,
		Status: r.status, Since: r.since, Version: r.meta.Version, Level: r.level, Cluster: r.meta.Cluster,
		Self: r.name == p.cfg.Name, Meta: r.meta,
	}
}

func (r *record) peerAddr() string {
	if r.meta.Peer.Addr().IsValid() {
		return r.meta.Peer.String()
	}
	return netip.AddrPortFrom(r.addr.Addr(), r.meta.Peer.Port()).String()
}

// PeerAddr implements engine.Resolver. If several members have this id, it prefers one that
// is alive. For a node of this cluster that gossip does not list, or that has left, it returns the last known address.
func (p *Pool) PeerAddr(id engine.NodeID) (string, bool) {
	u, err := engine.ParseUUID(string(id))
	if err != nil {
		return "", false
	}
	if addr, ok := p.members.peerAddr(u); ok {
		return addr, true
	}
	return p.book.peerAddr(id)
}

func (h *memberTable) peerAddr(id engine.UUID) (addr string, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r, is := h.strangers[id]; is {
		return r.peerAddr(), true
	}
	for _, r := range h.byName {
		if r.meta.ID != id || r.status == Left || h.isOtherCluster(r.meta.Cluster) {
			continue
		}
		if addr, ok = r.peerAddr(), true; r.status == Alive {
			break
		}
	}
	return addr, ok
}

// Changed returns a channel that is closed at the next change of Members, Strangers or Missing, and when the
// first search round ends. To miss no change, get the channel before you read Members.
func (p *Pool) Changed() <-chan struct{} { return p.members.changedChan() }

// Conflicts lists nodes that were recently refused because of their name, id, cluster or release.
func (p *Pool) Conflicts() []Conflict {
	p.members.mu.Lock()
	defer p.members.mu.Unlock()
	return p.members.conflicts.list()
}

// SetMeta changes the metadata that this node publishes. It ignores changes of the id
// and the run number. On error nothing changes.
func (p *Pool) SetMeta(change func(*Meta)) error {
	h := p.members
	h.mu.Lock()
	defer h.mu.Unlock()
	m := h.self.meta
	change(&m)
	m.ID, m.Run = h.self.meta.ID, h.self.meta.Run
	return h.setMeta(m)
}

// publishRounds is the number of gossip rounds within which an update is normally sent.
const publishRounds = 4

// publishLoop publishes changed metadata. memberlist may drop an update from its queue in
// favour of another update of the same length (hashicorp/memberlist#263). Other nodes would then
// learn of the dropped update only in the next full exchange. So publishLoop queues an update
// again if it was not sent within the timeout. The timeout is random, so that two nodes do not
// displace each other's updates again and again.
func (p *Pool) publishLoop() {
	var told Agreement
	for {
		select {
		case <-p.ctx.Done():
			return
		case <-p.members.publish:
			if a := p.ownAgreement(); !a.equal(told) {
				p.tellFounders(slices.Concat(told.Set, a.Set))
				if told = a; len(a.Set) > 0 {
					continue // the next promise must not wait for gossip, and catchUpLoop repairs a loss
				}
			}
			rounds := publishRounds + 1 + rand.IntN(publishRounds)
			if p.list.Load().UpdateNode(time.Duration(rounds)*p.cfg.Timing.GossipInterval) != nil {
				notify.Poke(p.members.publish)
			}
		}
	}
}

// maintainEvery is how often maintainLoop runs without a change.
const maintainEvery = 5 * time.Second

// maintainLoop does the slow work that memberlist's callbacks must not do: logging,
// metrics, reading the key file and saving addresses.
func (p *Pool) maintainLoop() {
	tick := time.NewTicker(maintainEvery)
	defer tick.Stop()
	settled := time.NewTimer(p.cfg.Timing.failAfter())
	defer settled.Stop()
	told := map[string]Status{}
	for {
		p.members.removeOld(p.cfg.Timing)
		p.logConflicts()
		p.followKeys()
		records := p.members.snapshot()
		p.logChanges(told, records)
		p.gauge(records)
		p.saveAddresses(records)
		select {
		case <-p.ctx.Done():
			return
		case <-settled.C:
			p.isSettled.Store(true)
			p.members.announceChange()
		case <-p.members.dirty:
		case <-tick.C:
		}
	}
}

func (p *Pool) saveAddresses(records []record) {
	cluster := p.members.cluster()
	p.saveRejoin(cluster, records)
	if err := p.book.update(p.location(), p.cfg.ID, cluster, records); err != nil {
		p.log.Warn("could not save the other nodes' peer addresses; after a restart this node may have to wait for gossip", "error", err)
	}
}

func (p *Pool) logConflicts() {
	h := p.members
	h.mu.Lock()
	now := h.now()
	if h.conflicts.expire(now) {
		h.membersChanged() // for Searched
	}
	list := h.conflicts.toLog(now)
	h.mu.Unlock()
	for _, c := range list {
		// A conflict that ends soon is normal: a node was restarted at another address.
		level := slog.LevelWarn
		if c.Kind == SameName || c.Kind == Outdated || c.Last.Sub(c.First) > conflictLogEvery/2 {
			level = slog.LevelError
		}
		p.log.Log(context.Background(), level, "gossip refused a node: "+c.Text, "conflict", c.Kind, "count", c.Count)
	}
}

func (p *Pool) logChanges(told map[string]Status, records []record) {
	for i := range records {
		r := &records[i]
		if was, known := told[r.name]; r.name == p.cfg.Name || known && was == r.status {
			continue
		}
		told[r.name] = r.status
		p.log.Info("member "+r.status.String(), "member", r.name, "id", r.meta.ID, "gossip", r.addr)
	}
	if len(told) > 2*len(records)+16 {
		clear(told) // forget nodes that no longer exist
	}
}

func (p *Pool) gauge(records []record) {
	var n [Left + 1]int
	for i := range records {
		n[records[i].status]++
	}
	for s := Alive; s <= Left; s++ {
		p.metrics.members.WithLabelValues(s.String()).Set(float64(n[s]))
	}
}

// Close leaves the gossip pool without notice, so other nodes list this node as failed unless
// Leave was called before. When Close returns, all of the pool's goroutines have ended.
func (p *Pool) Close() error {
	p.leave.Lock()
	defer p.leave.Unlock()
	if p.closed {
		return nil
	}
	p.closed = true
	p.stop()
	err := errors.Join(p.transport.Shutdown(), p.list.Load().Shutdown())
	p.tasks.end()
	p.saveAddresses(p.members.snapshot())
	p.metrics.unregister()
	return err
}
