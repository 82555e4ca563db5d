package server

import (
	"sync"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// pace allows a burst of events, and then one at each interval. It is a token bucket that keeps only
// the time at which it will be full again.
type pace struct {
	every  time.Duration
	burst  int64
	fullAt time.Time
	missed int // events that were not allowed since the last one that was
}

// allow reports whether an event is allowed. If so, it also returns how many before it were not.
func (p *pace) allow(now time.Time) (missed int, ok bool) {
	if p.fullAt.Before(now) {
		p.fullAt = now
	}
	if p.fullAt.Sub(now) > p.every*time.Duration(p.burst-1) {
		p.missed++
		return 0, false
	}
	p.fullAt = p.fullAt.Add(p.every)
	missed, p.missed = p.missed, 0
	return missed, true
}

// paces has a pace for each key. It is safe for concurrent use.
type paces[K comparable] struct {
	first pace // each key begins with a copy

	mu    sync.Mutex
	byKey map[K]*pace
}

// pacesMax bounds the keys of a paces. They are made of the names of callers, so only an administrator
// who keeps adding new names gets there.
const pacesMax = 16 << 10

func (ps *paces[K]) allow(key K, now time.Time) (missed int, ok bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p := ps.byKey[key]
	if p == nil {
		if ps.byKey == nil || len(ps.byKey) >= pacesMax {
			ps.byKey = map[K]*pace{}
		}
		p = new(ps.first)
		ps.byKey[key] = p
	}
	return p.allow(now)
}

// rateLimit is a caller's rate limit on this node. Nil is no limit.
type rateLimit struct {
	err error

	mu   sync.Mutex
	pace pace
}

// newRateLimit returns a limit for some of a caller's requests. It has the caller's rate, or "least" if that is more.
func newRateLimit(g *service.Grant, what string, least int64) *rateLimit {
	if g.RateLimit == nil || *g.RateLimit == 0 {
		return nil
	}
	n := max(int64(*g.RateLimit), least)
	return &rateLimit{
		pace: pace{every: time.Second / time.Duration(n), burst: n},
		err: (&engine.Error{Code: pb.CodeRateLimited}).Because(
			"access %q is over its rate limit of %d %s a second on this node: retry after a pause, or raise it with 'diarchy access change %s --rate-limit N'", g.Name, n, what, g.Name),
	}
}

func (l *rateLimit) perSecond() int64 {
	if l == nil {
		return 0
	}
	return l.pace.burst
}

// take counts one request, or one command or query of a stream. It returns an error if that is over the
// limit.
func (l *rateLimit) take() error {
	if l == nil {
		return nil
	}
	return l.takeOne()
}

func (l *rateLimit) takeOne() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, ok := l.pace.allow(time.Now()); !ok {
		return l.err
	}
	return nil
}
