package vsrengine

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// A lane dials its connection when it has something to send. So two nodes begin with two control
// connections, one for each direction. That doubles the packets: TCP confirms every frame with a
// packet of its own if no data flows back on the same connection.
//
// So the node with the lower id offers its connection in the first frame, and reads from it. The
// other node then sends on this connection too. It leaves its own connection open, because the end
// of a connection makes backups doubt their primary. Releases that do not know the offer skip it,
// and keep one connection for each direction.

// offerGroup is the group ID in the message that offers a connection. No node has a group with
// this ID.
var offerGroup = engine.UUID{'o', 'f', 'f', 'e', 'r'}

const (
	dialTimeout        = 10 * time.Second // with the handshake, which takes three round trips; a node that does not answer at all fails sooner
	dialBackoffMin     = 20 * time.Millisecond
	dialBackoffMax     = 100 * time.Millisecond
	dialBackoffRefused = time.Second
)

// offers reports whether this lane offers its connections to the peer.
func (l *lane) offers() bool { return l.plane == engine.PlaneVSR && l.h.self < l.to }

// onOffer is called by the reader of a connection that the peer has offered. The lane sends its
// next frame on this connection.
func (l *lane) onOffer(r *reader) {
	l.mu.Lock()
	l.offered = r
	l.mu.Unlock()
}

// current returns the reader of the connection that the lane sends on, or nil. The caller holds
// l.sending.
func (l *lane) current() *reader { return cmp.Or(l.accepted, l.dialed) }

// connect makes sure that the lane has a connection. It prefers a new one that the peer has
// offered. After a failed dial it returns false until the backoff has passed: the messages are
// dropped, and the protocol repeats them.
func (l *lane) connect() bool {
	l.mu.Lock()
	offered, dialAt := l.offered, l.dialAt
	l.offered = nil
	l.mu.Unlock()
	if offered != nil && !offered.ended.Load() {
		if l.accepted != nil {
			_ = l.accepted.conn.Close() // an earlier offer, which the peer has given up
		}
		l.accepted = offered
		l.onNewConnection()
	}
	if r := l.current(); r != nil && r.ended.Load() {
		l.abandon() // a frame on this connection would be lost
	}
	if l.current() == nil && !time.Now().Before(dialAt) {
		l.dial()
	}
	return l.current() != nil
}

func (l *lane) dial() {
	ctx, cancel := context.WithTimeout(l.h.Context(), dialTimeout)
	conn, err := l.h.Streams.Dial(ctx, l.to, l.plane, engine.GroupIdentity{})
	cancel()
	if err != nil {
		l.backOff(err)
		return
	}
	r := &reader{h: l.h, conn: conn, back: l.h.link(l.to), plane: l.plane, shared: l.offers()}
	l.dialed = r
	l.onNewConnection()
	l.h.Go(r.watch)
}

// onNewConnection is called when the lane begins to send on another connection.
func (l *lane) onNewConnection() {
	l.deadlineSet, l.needsHello = time.Time{}, l.plane == engine.PlaneVSR
	l.dialFailed.Store(false)
	l.mu.Lock()
	l.up, l.backoff, l.dialAt = true, 0, time.Time{}
	l.mu.Unlock()
}

// backOff delays the next dial after one has failed.
func (l *lane) backOff(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dialFailed.Store(true)
	l.backoff = min(max(2*l.backoff, dialBackoffMin), dialBackoffMax)
	if _, ok := errors.AsType[*engine.RefusedError](err); ok {
		l.backoff = dialBackoffRefused // the peer is up but not ready; its first message resets the backoff
	}
	l.dialAt = time.Now().Add(l.backoff)
}

func (l *lane) resetBackoff() {
	if !l.dialFailed.Load() {
		return
	}
	l.mu.Lock()
	l.dialAt, l.backoff = time.Time{}, 0
	l.mu.Unlock()
}

// abandon is called when the connection that the lane sends on has failed. If that is an offered one that the
// nodes have given up as dead, the lane returns to its own, whose end would make the peer doubt this node.
func (l *lane) abandon() {
	if l.accepted == nil || !l.accepted.isDead() || l.dialed == nil || l.dialed.isDead() || l.dialed.ended.Load() {
		l.disconnect()
		return
	}
	_ = l.accepted.conn.Close()
	l.accepted, l.unsent = nil, nil
	l.onNewConnection()
}

// disconnect closes the lane's connections.
func (l *lane) disconnect() {
	for _, r := range []*reader{l.accepted, l.dialed} {
		if r != nil {
			_ = r.conn.Close()
		}
	}
	l.accepted, l.dialed, l.unsent = nil, nil, nil
	l.mu.Lock()
	l.up = false
	l.mu.Unlock()
}

// greet begins the first frame on a connection with a hello of every group. Each group's loop then
// sends a second hello, with what the group remembers of the peer's promises (D18).
func (l *lane) greet() {
	l.needsHello = false
	if l.offers() {
		_ = l.enc.Add(offerGroup, &emptyMessage) // cannot fail
	}
	id := replicaID(l.to)
	for _, e := range l.h.replicas() {
		l.enc.AddHello(e.newHello(id))
		e.enqueueNews(func() {
			if e.peers[id] != nil {
				e.sayHello(l.to, false)
			}
		})
	}
}
