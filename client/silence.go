package client

import (
	"errors"
	"time"
)

var errReplaced = errors.New("the connection was replaced, because this process was suspended or the node could not serve")

// pingAfter is how long a connection is silent before the client sends a ping. Nodes, and some
// proxies, close connections that are silent for a minute.
const pingAfter = 20 * time.Second

// watch closes the stream when the node has sent nothing for DeadAfter, although it should
// have answered a call or a ping. After half that time, if the client knows other nodes, watch
// fails the calls that are safe to retry, so that other nodes can answer them. A node that is
// only slow is not silent, because it still answers pings.
//
// The silence is counted in ticks. So if this process itself gets no CPU for a while, that
// time does not count as the node's silence.
func (s *stream) watch() {
	limit := s.n.c.cfg.DeadAfter
	every := min(max(limit/8, time.Millisecond), pingAfter)
	tick := time.NewTicker(every)
	defer tick.Stop()
	var silent, idle time.Duration
	var heard uint64
	for {
		select {
		case <-s.dead:
			return
		case <-tick.C:
		}
		if idle += every; s.heard.Load() != heard {
			idle = 0
		}
		inFlight, _ := s.calls.Len()
		if inFlight == 0 && s.isOutdated() {
			s.end(lost(errReplaced))
			return
		}
		due := inFlight > 0 || s.n.silence() > 0 || idle >= pingAfter
		if now := s.heard.Load(); !due || now != heard {
			silent, heard = 0, now
		} else {
			silent += every
		}
		if !due {
			continue
		}
		if silent > limit {
			s.n.markSilent()
			s.end(lost(errSilent))
			return
		}
		if silent > limit/2 && s.n.c.hasOthers() {
			s.n.markSilent()
			s.calls.Fail(ended(lost(errSilent)), func(r *request, _ bool) bool { return r.retrySafe })
		}
		s.ping.Store(true)
		s.calls.Wake()
	}
}
