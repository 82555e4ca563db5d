package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// node holds the connections to one node's client port: a stream for the data path,
// reopened when it breaks, and an HTTP/2 connection for all other calls.
//
// Invariant: at most one stream takes new calls, and at most one is being opened.
type node struct {
	c         *Client
	addr      string
	rpc       pb.DiarchyClient
	transport *http.Transport
	dialer    earlyDialer
	base      string // of its URLs
	watches   watchCalls

	configured bool        // addr is in Config.Addresses
	forming    atomic.Bool // it is configured, and has last said that it has no cluster yet
	proxied    atomic.Bool // a stream has needed proxy.go

	// See choice.go.
	worked, failed atomic.Bool  // an attempt to connect has; a wrong setting clears "worked"
	probeDue       atomic.Int64 // Unix ns

	mu         sync.Mutex
	cur        *stream
	previous   *stream       // if it is outdated, it may still have calls in flight
	connecting chan struct{} // closed when the current attempt ends; nil when no attempt is running
	failure    *Error        // error of the last attempt
	failures   int           // failed attempts in a row
	notBefore  time.Time     // no new attempt before this time
	closed     *Error        // why the node was closed; nil while it is open
	wg         sync.WaitGroup

	silentSince atomic.Int64 // Unix ns; 0 while the node answers
	streams     atomic.Int32 // that are alive; for those who must not take mu
}

// idleFor is how long an unused HTTP/2 connection is kept.
const idleFor = time.Minute

func newNode(c *Client, addr string) *node {
	n := &node{c: c, addr: addr, configured: slices.Contains(c.cfg.Addresses, addr)}
	p := new(http.Protocols)
	n.base, n.dialer.dial = "http://"+addr, c.dial
	if c.cfg.TLS != nil {
		n.base, n.dialer.dial = "https://"+addr, c.dialTLS
		p.SetHTTP2(true)
	} else {
		p.SetUnencryptedHTTP2(true)
	}
	n.transport = &http.Transport{
		Protocols:       p,
		DialContext:     n.dialer.take,
		DialTLSContext:  n.dialer.take,
		IdleConnTimeout: idleFor,
		HTTP2:           &http.HTTP2Config{SendPingTimeout: c.cfg.DeadAfter / 2, PingTimeout: 2 * c.cfg.DeadAfter},
	}
	n.rpc = pb.NewDiarchyClient(n, n.base, connect.WithGRPC())
	return n
}

// hedgeAfter is how long to wait for a connection before trying another node as well.
// The first attempt continues in the background.
const hedgeAfter = 250 * time.Millisecond

// stream returns the node's stream, opening one if needed. If patient is true, it waits until
// the attempt to connect ends. Otherwise it waits for hedgeAfter at most. On error nothing was
// sent.
func (n *node) stream(ctx context.Context, patient bool) (*stream, *Error) {
	s, e := n.awaitStream(ctx, patient)
	if e != nil && !n.isProven() && !e.permanent && ctx.Err() == nil { // a wrong setting costs no pause
		n.c.avoidUnproven()
	}
	return s, e
}

func (n *node) awaitStream(ctx context.Context, patient bool) (*stream, *Error) {
	var late <-chan time.Time
	for {
		n.mu.Lock()
		if n.closed != nil {
			defer n.mu.Unlock()
			return nil, n.closed
		}
		if n.cur != nil && !n.c.isCurrent(n.cur.incarnation) {
			n.cur.end(lost(errFailover))
		}
		if n.cur != nil && n.cur.alive() && !n.cur.isOutdated() {
			defer n.mu.Unlock()
			return n.cur, nil
		}
		if !n.connectLocked() {
			defer n.mu.Unlock()
			return nil, n.failure
		}
		connecting := n.connecting
		n.mu.Unlock()
		if late == nil && !patient {
			t := time.NewTimer(hedgeAfter)
			defer t.Stop()
			late = t.C
		}
		select {
		case <-connecting:
		case <-late:
			n.markSilent()
			return nil, stillConnecting(n.addr)
		case <-ctx.Done():
			return nil, noAnswer(n.addr, ctx.Err())
		}
	}
}

// reach returns once the node can serve calls outside the data path. It opens the
// stream first, because the stream detects a silent node and explains a failed
// connection. The stream is nil if a proxy on the way passes gRPC, but no bidirectional streams.
func (n *node) reach(ctx context.Context, patient bool) (*stream, *Error) {
	s, e := n.stream(ctx, patient)
	if e == nil || !e.answered || !n.speaksGRPC(ctx) {
		return s, e
	}
	return nil, nil
}

// speaksGRPC tests the connection with a harmless call. If the caller's own request
// were the test and failed, nobody could tell whether the request took effect.
func (n *node) speaksGRPC(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, n.c.cfg.DialTimeout)
	defer cancel()
	_, err := n.rpc.Version(ctx, &pb.VersionRequest{})
	return err == nil
}

// callUnary makes one call outside the data path.
func (n *node) callUnary(ctx context.Context, patient bool, call func(context.Context) error) *Error {
	s, e := n.reach(ctx, patient)
	if e != nil {
		return e
	}
	var sent atomic.Bool
	err := call(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { sent.Store(true) }}))
	if err == nil {
		return nil
	}
	e = fromConnect(err)
	if e.Code == pb.CodeOutcomeUnknown && ctx.Err() == nil && s != nil && s.alive() {
		n.markSilent() // the stream's pings then find out whether the node still answers
	}
	if e.Happened == Maybe && !sent.Load() {
		return unavailable(err)
	}
	return e
}

// connectLocked starts a connection attempt unless one is running. It returns false
// while the backoff after a failed attempt lasts.
func (n *node) connectLocked() bool {
	if n.connecting != nil {
		return true
	}
	if n.failure != nil && time.Now().Before(n.notBefore) {
		return false
	}
	n.connecting = make(chan struct{})
	n.wg.Go(n.connect)
	return true
}

// probe tests in the background whether the node answers.
func (n *node) probe() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed == nil && (n.cur == nil || !n.cur.alive()) {
		n.connectLocked()
	}
}

// markSilent records that an answer of the node is overdue. Until the node answers again, the
// client prefers other nodes.
func (n *node) markSilent() { n.silentSince.CompareAndSwap(0, time.Now().UnixNano()) }

// markAnswering ends the node's silence.
func (n *node) markAnswering() {
	if n.silentSince.Load() != 0 {
		n.silentSince.Store(0)
	}
}

// silence is how long the node has been silent; 0 if it answers.
func (n *node) silence() time.Duration {
	if at := n.silentSince.Load(); at != 0 {
		return max(1, time.Duration(time.Now().UnixNano()-at))
	}
	return 0
}

// connect tries once to open a stream. A failure starts a backoff, so that a thousand
// callers do not hammer a node that is down.
func (n *node) connect() {
	ctx, cancel := context.WithTimeout(n.c.ctx, n.c.cfg.DialTimeout)
	defer cancel()
	s, err := openStream(ctx, n)
	n.mu.Lock()
	defer n.mu.Unlock()
	close(n.connecting)
	n.connecting = nil
	if err != nil {
		switch {
		case errors.Is(err, context.DeadlineExceeded):
			n.markSilent()
		case !err.unreachable:
			n.markAnswering()
		}
		n.failed.Store(true)
		if err.permanent {
			n.worked.Store(false)
		}
		n.failure = err
		n.failures++
		n.notBefore = time.Now().Add(backoff(n.c.cfg.PauseMin, n.c.cfg.PauseMax, n.failures))
		return
	}
	if n.cur != nil {
		n.wg.Go(n.cur.wait)
	}
	if n.cur != nil && n.cur.isOutdated() {
		n.transport.CloseIdleConnections()
		if n.previous != nil {
			n.previous.end(lost(errReplaced))
		}
		n.previous = n.cur
	}
	n.cur, n.failure, n.failures = s, nil, 0
	n.worked.Store(true)
	n.markAnswering()
	if n.closed != nil {
		s.end(n.closed)
		return
	}
	n.c.discoverNodes(n)
}

func (n *node) close(why *Error) {
	n.mu.Lock()
	n.closed = why
	for _, s := range []*stream{n.cur, n.previous} {
		if s != nil {
			s.end(why)
		}
	}
	n.mu.Unlock()
	n.wg.Wait()
	n.mu.Lock()
	cur := n.cur
	n.mu.Unlock()
	if cur != nil {
		cur.wait()
	}
	n.transport.CloseIdleConnections()
}

// backoff returns a random pause after k failed attempts. Its upper limit doubles with each
// failed attempt, until it reaches the parameter "most". Its lower limit is half of the upper one.
func backoff(least, most time.Duration, k int) time.Duration {
	d := most
	if k < 20 {
		d = min(most, least<<k)
	}
	return d/2 + rand.N(d/2+1)
}
