// Package budget shares a fixed amount of memory among the clients of a node. It only counts:
// whoever wants to allocate asks for a [Lease] first, and releases it when the bytes are gone.
//
// There are no fixed shares, because nobody knows how many clients will come. Instead, a holder's
// limit follows what is still free. So one greedy holder gets much, several get equal parts, and
// something is always left for the next one.
package budget

import (
	"slices"
	"sync"
	"time"
)

// A Holder says on whose account a lease is.
type Holder struct {
	// Conn identifies a connection.
	Conn uint64
	// Owner names whoever has opened the connection. All connections of an owner share one limit.
	Owner string
	// Group is the group that has to act before the lease can end, or "". The limit is for
	// one owner's use of the group, so that a slow group leaves room for the owner's other groups.
	Group string
}

// An account may hold this many halves of what is free. Alone in a pool, a group gets a third of it,
// a connection half, and an owner three quarters.
const (
	groupHalves = 1
	connHalves  = 2
	ownerHalves = 6
)

// A Pool is an amount that leases are taken from. It is safe for concurrent use.
//
// Invariants, under mu:
//   - used is the sum of the granted leases that are not within an allowance. It exceeds size by
//     less than one lease;
//   - an account is in the map while a lease names it;
//   - no lease in queue can be granted now.
type Pool struct {
	size, allowance int

	mu       sync.Mutex
	used     int
	allowed  int                 // the sum of the leases within allowances
	accounts map[Holder]*account // each key has only the fields that name its account
	queue    []*Lease            // oldest first
	round    uint64              // counts the calls of grant
}

type account struct {
	key     Holder
	leases  int
	waiting int       // leases in the queue
	held    int       // its part of Pool.used
	own     int       // for a connection: how much of its allowance is in use
	moved   time.Time // for a group: when "held" last fell, or rose from 0
	blocked uint64    // the round in which an older lease was waiting for this account
}

// fits reports whether an account may hold n more. An account that holds nothing may overdraw the
// pool, or else a lease near the pool's size would never be granted.
func (a *account) fits(n, free, halves int) bool {
	return a == nil || a.held == 0 && free > 0 || a.held+n <= (free-n)/2*halves
}

// New returns a pool of the given size. Each connection may also hold its allowance, however full
// the pool is. So a client that asks for little never waits for one that asks for much.
func New(size, allowance int) *Pool {
	return &Pool{size: max(size, 1), allowance: allowance, accounts: map[Holder]*account{}}
}

// Size returns the size that New was given.
func (p *Pool) Size() int { return p.size }

// Used returns the fraction of the pool that is leased. With the allowances it can be above 1.
func (p *Pool) Used() float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return float64(p.used+p.allowed) / float64(p.size)
}

// A Lease is an amount that was asked for. It must be released, even if it was never granted.
type Lease struct {
	pool  *Pool
	ready chan struct{} // nil if it was granted at once

	// Under pool.mu:
	conn, owner, group *account // group may be nil
	n                  int
	state              state
}

type state uint8

const (
	queued state = iota
	inAllowance
	inPool
	released
)

// Ask asks for the amount "least". While the pool is nearly unused, the lease may be larger, up to
// "most". Leases that cannot be granted now wait in the order of their arrival.
func (p *Pool) Ask(h Holder, least, most int) *Lease {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.newLease(h, least)
	if ample := min(most, (p.size/4-p.used)/8); ample > least && len(p.queue) == 0 {
		l.n = ample
	}
	if l.useAllowance() || l.owner.waiting == 0 && l.usePool() {
		return l
	}
	l.ready = make(chan struct{})
	l.countWaiting(1)
	p.queue = append(p.queue, l)
	p.grant()
	return l
}

// Try returns a granted lease, or nil if there is no room for it now. It passes those that wait.
func (p *Pool) Try(h Holder, n int) *Lease {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.newLease(h, n)
	if l.useAllowance() || l.usePool() {
		return l
	}
	l.leaveAccounts()
	return nil
}

func (p *Pool) newLease(h Holder, n int) *Lease {
	l := &Lease{pool: p, n: n, conn: p.join(Holder{Conn: h.Conn}), owner: p.join(Holder{Owner: h.Owner, Conn: ^uint64(0)})}
	l.joinGroup(h.Group)
	return l
}

func (p *Pool) join(key Holder) *account {
	a := p.accounts[key]
	if a == nil {
		a = &account{key: key}
		p.accounts[key] = a
	}
	a.leases++
	return a
}

func (p *Pool) leave(a *account) {
	if a == nil {
		return
	}
	if a.leases--; a.leases == 0 {
		delete(p.accounts, a.key)
	}
}

// grant grants the waiting leases that fit now. A lease that waits for its owner's or its group's
// limit keeps the later ones of that account waiting. Otherwise small leases would starve a large one.
func (p *Pool) grant() {
	p.round++
	p.queue = slices.DeleteFunc(p.queue, func(l *Lease) bool {
		switch free := p.size - p.used; {
		case l.useAllowance():
		case l.owner.blocked == p.round, l.group != nil && l.group.blocked == p.round, !l.conn.fits(l.n, free, connHalves):
			return false
		case !l.group.fits(l.n, free, groupHalves):
			l.group.blocked = p.round
			return false
		case !l.usePool():
			l.owner.blocked = p.round
			return false
		}
		l.countWaiting(-1)
		close(l.ready)
		return true
	})
}

func (l *Lease) useAllowance() bool {
	if l.conn.own+l.n > l.pool.allowance {
		return false
	}
	l.state = inAllowance
	l.count(l.n)
	return true
}

func (l *Lease) usePool() bool {
	free := l.pool.size - l.pool.used
	if !l.conn.fits(l.n, free, connHalves) || !l.group.fits(l.n, free, groupHalves) || !l.owner.fits(l.n, free, ownerHalves) {
		return false
	}
	l.state = inPool
	l.count(l.n)
	return true
}

// count adds n to the accounts that a granted lease is on.
func (l *Lease) count(n int) {
	if l.state == inAllowance {
		l.conn.own += n
		l.pool.allowed += n
		return
	}
	l.pool.used += n
	l.conn.held += n
	l.owner.held += n
	if g := l.group; g != nil {
		if n < 0 || g.held == 0 {
			g.moved = time.Now()
		}
		g.held += n
	}
}

func (l *Lease) countWaiting(n int) {
	l.conn.waiting += n
	l.owner.waiting += n
}

func (l *Lease) joinGroup(name string) {
	if l.group = nil; name != "" {
		l.group = l.pool.join(Holder{Owner: l.owner.key.Owner, Group: name})
	}
}

func (l *Lease) leaveAccounts() {
	l.pool.leave(l.conn)
	l.pool.leave(l.owner)
	l.pool.leave(l.group)
	l.state = released
}

// Ready returns a channel that is closed when the lease is granted. It returns nil if Ask has granted
// the lease at once.
func (l *Lease) Ready() <-chan struct{} { return l.ready }

// Stalled reports whether the lease waits for a group that has given nothing back for the given time.
func (l *Lease) Stalled(limit time.Duration) bool {
	p := l.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	return l.state == queued && !l.group.fits(l.n, p.size-p.used, groupHalves) && l.group.held > 0 && time.Since(l.group.moved) >= limit
}

// Amount returns the size of the lease.
func (l *Lease) Amount() int {
	l.pool.mu.Lock()
	defer l.pool.mu.Unlock()
	return l.n
}

// Keep reduces a granted lease to at most n, and moves it to the account of another group, or of none.
// It may be called on nil.
func (l *Lease) Keep(n int, group string) {
	if l == nil {
		return
	}
	p := l.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if l.state != inAllowance && l.state != inPool {
		return
	}
	l.count(-l.n)
	if l.n = min(l.n, n); l.group == nil || l.group.key.Group != group {
		p.leave(l.group)
		l.joinGroup(group)
	}
	l.count(l.n)
	l.passOn(l.state)
}

// Release ends the lease. It may be called again, and on nil.
func (l *Lease) Release() {
	if l == nil {
		return
	}
	p := l.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	was := l.state
	switch was {
	case released:
		return
	case queued:
		l.countWaiting(-1)
		i := slices.Index(p.queue, l)
		p.queue = slices.Delete(p.queue, i, i+1)
	default:
		l.count(-l.n)
	}
	l.leaveAccounts()
	l.passOn(was)
}

// passOn grants what a lease in the given state has given back. An allowance is of use only to its
// own connection, so a quiet client does not pay for a long queue.
func (l *Lease) passOn(was state) {
	if len(l.pool.queue) > 0 && (was != inAllowance || l.conn.waiting > 0) {
		l.pool.grant()
	}
}
