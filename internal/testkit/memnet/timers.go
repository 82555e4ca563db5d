package memnet

import (
	"net"
	"sync/atomic"
	"syscall"
	"time"
)

// How long Linux tries, with its usual settings.
const (
	dialFor       = 127 * time.Second // tcp_syn_retries
	retransmitFor = 924 * time.Second // tcp_retries2
)

// usualKeepAlive is what package net sets.
var usualKeepAlive = net.KeepAliveConfig{Idle: 15 * time.Second, Interval: 15 * time.Second, Count: 9}

// tcpTimers end a connection of a Process whose other end does not answer:
//
//	                               idle                          with bytes on their way
//	the other host is silent       times out by keep-alive       times out after retransmitFor
//	it has forgotten the           reset by the next probe       reset after a round trip
//	connection                     of keep-alive
//
// The probes count from the moment at which the trouble began, and a stream goes on as soon as a
// cut is healed. Real TCP may probe earlier, and retransmit later.
type tcpTimers struct {
	forgotten atomic.Bool  // this end's host no longer knows the connection
	wrote     atomic.Int64 // the time of the last write, in Unix nanoseconds

	// Network.mu guards the rest.
	since time.Time // when the trouble began; zero without trouble
	used  time.Time // when bytes first went to a host that has forgotten the connection
	timer *time.Timer
}

func (t *tcpTimers) stop() {
	if t.timer != nil {
		t.timer.Stop()
		t.timer = nil
	}
}

// noteWrite is called before each write.
func (s *stream) noteWrite() {
	if s.owner == nil {
		return
	}
	s.timers.wrote.Store(time.Now().UnixNano())
	if s.peer.timers.forgotten.Load() {
		s.lockAndReview()
	}
}

func (s *stream) lockAndReview() {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	s.review()
}

// review ends the connection if its time has come, and otherwise sets the timer. The caller holds
// net.mu.
func (s *stream) review() {
	t := &s.timers
	t.stop()
	if _, open := s.net.streams[s]; !open || s.owner == nil || t.forgotten.Load() {
		return
	}
	silent := s.out.isCut() || s.net.off[hostOf(string(s.remote))]
	if !silent && !s.peer.timers.forgotten.Load() {
		t.since = time.Time{}
		return
	}
	if t.since.IsZero() {
		t.since = time.Now()
	}
	at, why := s.fate(silent)
	if wait := time.Until(at); wait > 0 {
		t.timer = time.AfterFunc(wait, s.lockAndReview)
		return
	}
	s.forget(why)
	s.peer.review()
}

// fate returns when and how a connection in trouble ends if nothing changes.
func (s *stream) fate(silent bool) (time.Time, error) {
	t := &s.timers
	k, own := s.owner.keepAlive[s.out.port]
	if !own {
		k = usualKeepAlive
	}
	idle := t.wrote.Load() < t.since.UnixNano() && s.out.queued() == 0
	switch {
	case silent && idle:
		return t.since.Add(k.Idle + k.Interval*time.Duration(k.Count)), syscall.ETIMEDOUT
	case silent:
		return t.since.Add(retransmitFor), syscall.ETIMEDOUT
	case idle:
		return t.since.Add(k.Idle), syscall.ECONNRESET
	}
	if t.used.IsZero() {
		t.used = time.Now()
	}
	return t.used.Add(s.out.link.state.Load().Delay + s.out.back.state.Load().Delay), syscall.ECONNRESET
}

// forget makes the end's host forget the connection, without a word to the other end.
func (s *stream) forget(why error) {
	s.timers.forgotten.Store(true)
	s.in.loseReader(why)
	s.out.loseWriter(why)
}
