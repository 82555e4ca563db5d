package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/internal/protocol/address"
	"github.com/diarchy/diarchy/internal/protocol/lifeline"
	"github.com/diarchy/diarchy/internal/protocol/origin"
)

// Config configures a client. Zero fields take the defaults named below.
type Config struct {
	// Addresses are the client ports of some nodes, "host:port". One address is enough: the
	// client discovers the other nodes. It may be a load balancer's. If TLS is set,
	// "https://host:port" also works, and "https://host" for port 443.
	// The client trusts these addresses to lead to its cluster, and checks all others.
	Addresses []string
	// Token is sent with every request. Without TLS, the client sends it only to loopback addresses, and
	// New refuses others. To send it over a network that you trust, give an address there as
	// "http://host:port". That also covers the nodes that the client discovers.
	Token string
	// TLS, when set, secures the connections to nodes.
	TLS *tls.Config
	// ReloadTLS, when set, may change a copy of TLS before each new connection, for example to
	// replace RootCAs. It is called concurrently. ConfigFromEnv sets it to follow the CA file.
	ReloadTLS func(*tls.Config)
	// Zone is the zone that this program runs in, as the nodes name it in their setting "zone".
	// Linearizable and stale reads then go to a replica in this zone, if the group has one there
	// and it answers within DeadAfter. Commands always go to the leader.
	Zone string

	// SessionWindow is how many commands of one session may be in flight; default 256.
	// SessionsMax limits how many sessions Group.Propose opens by itself; default 8.
	SessionWindow, SessionsMax int
	// InFlightMax and InFlightBytes limit the calls in flight on one node's stream;
	// defaults 8192 and 32 MiB. Calls over the limit wait.
	InFlightMax, InFlightBytes int

	// DialTimeout limits one connection attempt; default 5 s. The client tries other nodes
	// long before DialTimeout expires.
	//
	// DeadAfter limits how long a node may be silent while requests wait for its answers;
	// default 1 s. After half of this time, calls that are safe to retry go to other nodes.
	// After all of it, the client closes the stream to the silent node.
	DialTimeout, DeadAfter time.Duration
	// PauseMin and PauseMax limit the backoff between two attempts; defaults 5 ms and
	// 500 ms. The backoff doubles with each attempt and has random jitter.
	PauseMin, PauseMax time.Duration

	// OnRetry, when set, is called before each retry with the error of the previous
	// attempt. It is called from many goroutines and must not block.
	OnRetry func(*Error)

	// Traceparent, when set, returns the W3C traceparent of the span in a call's context, or "". Nodes
	// continue that trace. For OpenTelemetry, use clientotel.Traceparent. It is called concurrently.
	Traceparent func(context.Context) string

	// Dial opens connections; nil uses a net.Dialer.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Logger may be nil. Then only a watch that reaches no node is reported, to slog.Default.
	Logger *slog.Logger
}

func (c Config) withDefaults() (Config, error) {
	if len(c.Addresses) == 0 {
		return c, errors.New("client: no address given; expected at least one node's client port, host:port")
	}
	staysLocal := c.Token != "" && c.TLS == nil && !address.TrustsNetwork(c.Addresses)
	c.Addresses = slices.Clone(c.Addresses)
	for i, a := range c.Addresses {
		addr, err := hostPort(a, c.TLS != nil)
		if err != nil {
			return c, err
		}
		if err := address.CheckPlainToken(addr, tlsSetting); staysLocal && err != nil {
			return c, fmt.Errorf("client: %w", err)
		}
		c.Addresses[i] = addr
	}
	setDefault(&c.SessionWindow, 256)
	setDefault(&c.SessionsMax, 8)
	setDefault(&c.InFlightMax, 8192)
	setDefault(&c.InFlightBytes, 32<<20)
	setDefault(&c.DialTimeout, 5*time.Second)
	setDefault(&c.DeadAfter, time.Second)
	setDefault(&c.PauseMin, 5*time.Millisecond)
	setDefault(&c.PauseMax, 500*time.Millisecond)
	if c.Dial == nil {
		c.Dial = new(net.Dialer).DialContext
	}
	if staysLocal {
		c.Dial = onlyLoopback(c.Dial)
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	return c, nil
}

const tlsSetting = "DIARCHY_CA_FILE or Config.TLS"

// onlyLoopback makes the discovered nodes beyond loopback unreachable, so the configured ones forward to them.
func onlyLoopback(dial dialFunc) dialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if err := address.CheckPlainToken(addr, tlsSetting); err != nil {
			return nil, err
		}
		return dial(ctx, network, addr)
	}
}

// traceparent returns "" in place of a malformed value, which could break a stream for all its calls.
func (c *Config) traceparent(ctx context.Context) string {
	if c.Traceparent == nil {
		return ""
	}
	if value := c.Traceparent(ctx); origin.TraceID(value) != "" {
		return value
	}
	return ""
}

// setDefault replaces values that are not positive.
func setDefault[T int | time.Duration](p *T, d T) {
	if *p <= 0 {
		*p = d
	}
}

// hostPort extracts "host:port" from an address that may be an http or https URL.
func hostPort(a string, hasTLS bool) (string, error) {
	if scheme, _, ok := strings.Cut(a, "://"); ok {
		u, err := url.Parse(a)
		if err != nil {
			return "", fmt.Errorf("client: address %q: %w", a, err)
		}
		if scheme != "http" && scheme != "https" || u.Path != "" && u.Path != "/" {
			return "", fmt.Errorf("client: address %q: expected host:port or http(s)://host[:port]", a)
		}
		if (scheme == "https") != hasTLS {
			return "", fmt.Errorf("client: address %q: use https:// with Config.TLS, and http:// without it", a)
		}
		a = address.WithPort(scheme, u.Host)
	}
	if _, port, err := net.SplitHostPort(a); err != nil || port == "" {
		return "", fmt.Errorf("client: address %q: expected host:port", a)
	}
	return a, nil
}

// learnedMax limits how many nodes are remembered in addition to Config.Addresses.
const learnedMax = 64

// Client sends commands and queries to the groups of a cluster. It is safe for concurrent use. Call
// Close when the client is no longer needed.
type Client struct {
	cfg      Config
	ctx      context.Context // ends with Close
	cancel   context.CancelFunc
	nextNode atomic.Uint32 // index of the node to try first while no leader is known
	zone     zone
	lines    lifeline.Set
	activity activity
	keys     keySupport
	latest   atomic.Pointer[string] // see incarnation.go; changed under mu
	outages  *slog.Logger           // for reportOutage; nil for the default logger

	mu           sync.Mutex
	nodes        map[string]*node // by address; nil once closed
	learned      []string         // discovered in addition to Config.Addresses, oldest first
	cluster      string           // its id; "" until a node has named it: see identity.go
	groups       map[string]*Group
	discoveredAt time.Time // when a node was last asked for the list of nodes
	isRefreshing bool      // refreshNodes runs
	reportedAt   time.Time // see reportOutage
	closed       bool
	wg           sync.WaitGroup
}

// New makes a client. It connects on first use.
func New(cfg Config) (*Client, error) {
	outages := cfg.Logger
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	c := &Client{cfg: cfg, outages: outages, nodes: map[string]*node{}, groups: map[string]*Group{}}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.nextNode.Store(rand.Uint32N(1 << 16))
	c.keys.turn = make(chan struct{}, 1)
	c.zone.spread = rand.Uint32()
	return c, nil
}

// closeTimeout limits how long Close waits for the groups to close the client's sessions.
const closeTimeout = 2 * time.Second

// Close closes the sessions that Group.Propose has opened, and those that have a timeout or have waited
// for an answer, if a node can be reached. Then it closes all connections. Calls in flight fail.
func (c *Client) Close() error {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return nil
	}
	c.closed = true
	groups := slices.Collect(maps.Values(c.groups))
	c.mu.Unlock()
	ctx, cancel := context.WithTimeout(c.ctx, closeTimeout)
	var wg sync.WaitGroup
	for _, s := range c.lines.End(failureOf(errClosed)) {
		wg.Go(func() { _ = s.Remove(ctx) })
	}
	for _, g := range groups {
		wg.Go(func() { g.closeSessions(ctx) })
	}
	wg.Wait()
	cancel()
	c.cancel()
	c.lines.Wait()
	c.mu.Lock()
	nodes := c.nodes
	c.nodes = nil
	c.mu.Unlock()
	for _, n := range nodes {
		n.close(errClosed)
	}
	c.wg.Wait()
	return nil
}

// Connect connects to the node at Config.Addresses[0]. Unlike every other call it does
// not retry: it returns the reason of a failure at once.
func (c *Client) Connect(ctx context.Context) error {
	n, err := c.firstNode()
	if err != nil {
		return err
	}
	if _, e := n.reach(ctx, true); e != nil {
		return e
	}
	return nil
}

func (c *Client) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.DialTimeout)
	defer cancel()
	conn, err := c.cfg.Dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return ownedConn{conn, context.AfterFunc(c.ctx, func() { _ = conn.Close() })}, nil
}

// ownedConn ends with its client. An http.Transport closes only idle connections, and one whose streams
// have just been cancelled is not idle yet.
type ownedConn struct {
	net.Conn
	disown func() bool
}

func (c ownedConn) Close() error {
	c.disown()
	return c.Conn.Close()
}

// Group returns the handle of the named group; the same name gives the same handle.
func (c *Client) Group(name string) *Group {
	c.mu.Lock()
	defer c.mu.Unlock()
	g := c.groups[name]
	if g == nil {
		g = &Group{c: c, name: name}
		c.groups[name] = g
	}
	return g
}

// firstNode is the node at Config.Addresses[0].
func (c *Client) firstNode() (*node, *Error) { return c.node(c.cfg.Addresses[0]) }

func (c *Client) addrLocked(i int) string {
	if i < len(c.cfg.Addresses) {
		return c.cfg.Addresses[i]
	}
	return c.learned[i-len(c.cfg.Addresses)]
}

func (c *Client) nodeCountLocked() int { return len(c.cfg.Addresses) + len(c.learned) }

func (c *Client) nodeCount() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodeCountLocked()
}

// hasOthers reports whether the client knows more than one node.
func (c *Client) hasOthers() bool { return c.nodeCount() > 1 }

// node returns the node at addr, creating it if needed.
func (c *Client) node(addr string) (*node, *Error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodeLocked(addr)
}

func (c *Client) nodeLocked(addr string) (*node, *Error) {
	if c.nodes == nil {
		return nil, errClosed
	}
	c.rememberLocked(addr)
	n := c.nodes[addr]
	if n == nil {
		n = newNode(c, addr)
		c.nodes[addr] = n
	}
	return n, nil
}

func (c *Client) rememberLocked(addr string) {
	if slices.Contains(c.cfg.Addresses, addr) || slices.Contains(c.learned, addr) {
		return
	}
	c.learned = append(c.learned, addr)
	if len(c.learned) > learnedMax {
		c.dropLocked(c.learned[0], errDropped)
		c.learned = slices.Delete(c.learned, 0, 1)
	}
}

// dropLocked closes the node at addr, if there is one. The next use of the address makes a new one.
func (c *Client) dropLocked(addr string, why *Error) {
	if old := c.nodes[addr]; old != nil {
		delete(c.nodes, addr)
		c.wg.Go(func() { old.close(why) })
	}
}
