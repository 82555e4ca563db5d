package server

import (
	"container/list"
	"context"
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
)

var errNoPlace = engine.ErrBusy.Because("this node has as many connections as it takes, and no other token has more of them than this one: " +
	"close some, or use another node")

// places decides which connections stay open. Nobody knows whose a connection is before its first
// request with a token. So a new connection is always accepted, and waits among the strangers. If there
// are too many connections, a stranger goes. The first request with a token then claims one of the
// places, which strangers cannot take away.
//
// Invariants, under mu: an open connection is in one of the two crowds; callers.n <= most;
// callers.n + strangers.n <= most + spare.
type places struct {
	most, spare int
	closed      func(c *placedConn) // called for each connection that is closed to make room

	mu                 sync.Mutex
	accepted           uint64
	strangers, callers crowd // by clientOf
}

// defaultConns returns Config.ConnsMax for a limit of file descriptors, which is 0 if it is unknown. New
// replicas leave a quarter of that limit free. Connections get about half of it, and logs that grow the rest.
func defaultConns(files int) int {
	const most = 4096
	if files == 0 {
		return most
	}
	return min(most, max(files/8, 1))
}

func newPlaces(most int, closed func(*placedConn)) *places {
	return &places{most: most, spare: max(most/16, 4), closed: closed}
}

// enter adds a new connection.
func (p *places) enter(c *placedConn) {
	var victim *placedConn
	p.mu.Lock()
	if p.callers.n+p.strangers.n >= p.most+p.spare {
		victim = oldest(p.strangers.largest())
		victim.leave()
	}
	p.accepted++
	c.number = p.accepted
	p.strangers.add(c, clientOf(nil, c.RemoteAddr().String()))
	p.mu.Unlock()
	p.evict(victim)
}

// claim gives a place to the connection of a request, unless it has one. If all are taken, a token that
// was removed loses one. Or else the holder with the most connections loses its oldest, but only to
// one who then has no more than it.
func (p *places) claim(ctx context.Context, who *caller, holder string) error {
	c, _ := ctx.Value(connKey{}).(*placedConn)
	if c == nil {
		return nil
	}
	if before := c.caller.Load(); before != nil {
		c.caller.CompareAndSwap(before, who) // its rights may have changed
		return nil
	}
	var victim *placedConn
	defer func() { p.evict(victim) }()
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.crowd != &p.strangers { // it is closed, or another request was faster
		return nil
	}
	if p.callers.n >= p.most {
		if victim = p.callers.removed(); victim == nil {
			most := p.callers.largest()
			if most.Len() <= p.callers.count(holder)+1 {
				return errNoPlace
			}
			victim = oldest(most)
		}
		victim.leave()
	}
	c.leave()
	p.callers.add(c, holder)
	c.caller.Store(who)
	return nil
}

func (p *places) evict(c *placedConn) {
	if c != nil {
		p.closed(c)
		c.Close()
	}
}

// crowd has a list of connections for each holder, in the order in which they were added.
type crowd struct {
	n        int
	byHolder map[string]*list.List
}

func (w *crowd) add(c *placedConn, holder string) {
	if w.byHolder == nil {
		w.byHolder = map[string]*list.List{}
	}
	if w.byHolder[holder] == nil {
		w.byHolder[holder] = list.New()
	}
	c.crowd, c.holder, c.element = w, holder, w.byHolder[holder].PushBack(c)
	w.n++
}

func (w *crowd) count(holder string) int {
	if l := w.byHolder[holder]; l != nil {
		return l.Len()
	}
	return 0
}

// largest returns the longest list, and of those the one with the oldest connection.
func (w *crowd) largest() (most *list.List) {
	for _, l := range w.byHolder {
		if most == nil || l.Len() > most.Len() || l.Len() == most.Len() && oldest(l).number < oldest(most).number {
			most = l
		}
	}
	return most
}

// removed returns a connection whose caller has lost its rights, or nil. It looks only at each holder's oldest.
func (w *crowd) removed() *placedConn {
	for _, l := range w.byHolder {
		if who := oldest(l).caller.Load(); who.life != nil && who.life.Err() != nil {
			return oldest(l)
		}
	}
	return nil
}

func oldest(l *list.List) *placedConn { return l.Front().Value.(*placedConn) }

// placedListener tells "places" about its connections. When ctx ends, it closes them all. It does so
// below TLS and gRPC, which would each wait for a silent client.
type placedListener struct {
	net.Listener
	ctx    context.Context
	places *places
}

func (l *placedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &placedConn{Conn: conn, places: l.places, unhook: context.AfterFunc(l.ctx, func() { conn.Close() })}
	l.places.enter(c)
	return c, nil
}

type placedConn struct {
	net.Conn
	places *places
	unhook func() bool
	caller atomic.Pointer[caller] // who claimed its place; nil for a stranger

	// Under places.mu:
	number  uint64
	crowd   *crowd // nil when it has left
	holder  string
	element *list.Element
}

// leave removes the connection from its crowd. The caller holds places.mu.
func (c *placedConn) leave() {
	w := c.crowd
	if w == nil {
		return
	}
	l := w.byHolder[c.holder]
	if l.Remove(c.element); l.Len() == 0 {
		delete(w.byHolder, c.holder)
	}
	w.n--
	c.crowd = nil
}

func (c *placedConn) Close() error {
	c.unhook()
	c.places.mu.Lock()
	c.leave()
	c.places.mu.Unlock()
	return c.Conn.Close()
}

type connKey struct{}

// withConn is http.Server.ConnContext.
func withConn(ctx context.Context, c net.Conn) context.Context {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	return context.WithValue(ctx, connKey{}, c)
}
