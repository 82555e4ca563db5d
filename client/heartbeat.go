package client

import (
	"context"
	"errors"
	"time"
)

// An HTTP proxy answers pings itself, and passes each call of a connection to another node. So a live
// connection says nothing about the node behind a watch, and each long call is judged by its own messages.

// heartbeatEvery is how often a node sends a message on an idle watch, tail or event stream. The client ends
// each request of a wait after the same time.
const heartbeatEvery = 15 * time.Second

var errNoHeartbeat = errors.New("the node has missed its heartbeat")

// heartbeat ends a call whose next message is overdue. The time that the caller spends on a message does not count.
type heartbeat struct {
	timer *time.Timer
	limit time.Duration
}

// expectHeartbeat begins the wait for a call's first message. The caller must call stop in the end.
func (c *Client) expectHeartbeat(end context.CancelCauseFunc) heartbeat {
	return expectWithin(c.heartbeatMax(), end)
}

// heartbeatMax leaves time for a read on the node, and for the network.
func (c *Client) heartbeatMax() time.Duration {
	return heartbeatEvery + 5*time.Second + 5*c.cfg.DeadAfter
}

// attemptMax is how long an attempt of a unary call waits for its answer; 0 for as long as the caller does.
func (t *try) attemptMax(n *node) time.Duration {
	switch {
	case t.polls:
		return n.c.heartbeatMax()
	case t.quick && n.proxied.Load():
		return 2 * n.c.cfg.DeadAfter * time.Duration(1+t.tries)
	}
	return 0
}

func expectWithin(limit time.Duration, end context.CancelCauseFunc) heartbeat {
	return heartbeat{time.AfterFunc(limit, func() { end(lost(errNoHeartbeat)) }), limit}
}

func (h heartbeat) expect() { h.timer.Reset(h.limit) }
func (h heartbeat) stop()   { h.timer.Stop() }

// await calls a stream's method Receive.
func (h heartbeat) await(receive func() bool) bool {
	h.expect()
	defer h.stop()
	return receive()
}
