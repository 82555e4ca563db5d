package vsrengine

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
)

// reader passes the messages that arrive on one connection to their groups.
type reader struct {
	h      *hub
	conn   net.Conn
	back   *link // to the node at the other end
	plane  engine.Plane
	shared bool // the control lane to that node sends on this connection (connect.go)
	used   bool // a frame has arrived

	ended atomic.Bool // the connection has ended, so a lane must not send on it
}

// watch reads from a dialed connection until the peer closes it or the hub ends, and then closes it.
func (r *reader) watch() {
	defer r.conn.Close()
	defer context.AfterFunc(r.h.Context(), func() { _ = r.conn.Close() })()
	if r.shared {
		r.serve()
		return
	}
	var b [1]byte
	_, _ = io.ReadFull(r.conn, b[:]) // the peer sends nothing, so this returns when the connection ends
	r.ended.Store(true)
}

// serve reads the connection until it ends.
func (r *reader) serve() {
	h, from := r.h, r.back.to
	err := r.run()
	r.ended.Store(true)
	if h.Context().Err() != nil {
		return
	}
	if _, ok := errors.AsType[*vsrwire.CorruptError](err); ok {
		h.log.Warn("a frame from another replica is damaged; the connection is dropped", "peer", from, "err", err)
	}
	if r.used {
		for _, e := range h.replicas() {
			e.onDisconnect(from, !r.isDead())
		}
	}
}

// isDead reports whether the nodes have given the connection up, because its bytes did not arrive. Both
// were running then.
func (r *reader) isDead() bool {
	c, ok := r.conn.(interface{ IsDead() bool })
	return ok && c.IsDead()
}

// run returns when the connection has failed.
func (r *reader) run() error {
	frames := vsrwire.NewReader(r.conn, frameLimits)
	for {
		items, err := frames.Next(r.h.seed)
		if err != nil {
			return err
		}
		r.onFrame(items)
	}
}

func (r *reader) onFrame(items []vsrwire.Item) {
	r.back.resetBackoff()
	if r.plane == engine.PlaneVSR {
		r.back.onFrame()
		if !r.used {
			r.onFirstFrame(items)
		}
	}
	r.used = true
	r.deliver(items)
}

// onFirstFrame is called for each control connection, before its first messages are delivered.
func (r *reader) onFirstFrame(items []vsrwire.Item) {
	if items[0].Group == offerGroup && !r.back.control.offers() {
		r.shared = true
		r.back.control.onOffer(r)
	}
	for _, e := range r.h.replicas() {
		e.onConnect(r.back.to)
	}
}

func isMessage(x vsrwire.Item) bool { return x.Message != nil }

// deliver passes the items of a frame to their groups.
func (r *reader) deliver(items []vsrwire.Item) {
	for len(items) > 0 {
		n := 1
		for n < len(items) && items[n].Group == items[0].Group {
			n++
		}
		if e := r.h.group(items[0].Group); e != nil {
			e.receive(r.back.to, items[:n])
			if slices.ContainsFunc(items[:n], isMessage) {
				e.wake()
			} else {
				r.h.wakes.add(e) // a node that connects or stops sends a hello for each of its groups
			}
		}
		items = items[n:]
	}
}
