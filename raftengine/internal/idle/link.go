package idle

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// link sends this node's heartbeats to one peer. While the peer is unreachable, the heartbeats
// of all groups wait for the link, and only the link keeps dialing.
//
// One connection that hangs must not cost every group its leader. So if the peer is silent for
// a short time, the link dials a new connection and moves the heartbeats to it. Until the new
// connection is open, answers on the old connection still count.
//
// A peer without a running group on raft refuses shared connections. Heartbeats then use each group's own
// connection.
type link struct {
	hub *hub
	to  engine.NodeID

	mu           sync.Mutex
	conn         *linkConn     // nil if there is none
	changed      chan struct{} // closed when dialing ends; nil if no dial is running
	waiting      int           // number of heartbeats that wait for a connection
	refused      int           // refusals in a row
	refusedUntil time.Time     // until then, a peer that refused is not dialed again
	dialedToAsk  time.Time     // when a question has last begun a dial
}

const (
	answerTimeout   = 10 * time.Second // for a heartbeat
	linkDialTimeout = 10 * time.Second // with the handshakes; a node that does not answer at all fails sooner
	linkDialPause   = 250 * time.Millisecond
	// A peer that has just started may refuse a few times. After refusalsMax refusals in a
	// row, the peer is dialed again only after a
	// pause, which doubles each time.
	refusalsMax          = 3
	redialMin, redialMax = time.Second, time.Minute
)

var (
	// ErrOwnConnection makes a heartbeat use its group's own connection.
	ErrOwnConnection = errors.New("raftengine: no shared connection is available for heartbeats")
	errReplaced      = errors.New("raftengine: a newer connection has replaced this one")
	errNoAnswer      = errors.New("raftengine: the replica does not answer heartbeats")
	errTooMany       = errors.New("raftengine: too many heartbeats wait for an answer")
	errStopped       = errors.New("raftengine: stopped")
	errStorageHangs  = errors.New("raftengine: this replica's storage hangs, so it takes no part")
	errNotLeading    = errors.New("raftengine: this replica does not lead in that term any more")
)

// call is a heartbeat that waits for its answer.
type call struct {
	g         *Group
	heartbeat heartbeat
	answer    heartbeatAnswer
	round     uint64 // Replica.ReadRound at the time when the heartbeat was sent
	standing  *standing
	err       error
	ended     func() // called once, with the lock of the connection
}

// isPrompt reports whether the peer answers without asking others. A call for which it does not is never abandoned.
func (x *call) isPrompt() bool { return x.heartbeat.kind != beatAsksConfirmedIndex }

// ask sends a group's heartbeat and waits for the answer.
func (l *link) ask(g *Group, term uint64, kind beatKind) (*call, error) {
	for {
		if err := g.replica.AwaitStorage(); err != nil {
			return nil, err
		}
		conn, err := l.connect(g, term)
		if err != nil {
			return nil, err
		}
		c := &call{g: g}
		c.heartbeat = heartbeat{kind: kind, group: g.group.ID, incarnation: g.group.Incarnation, term: term}
		if err := conn.exchange(c); !errors.Is(err, errStorageHangs) && !errors.Is(err, errReplaced) {
			return c, err
		}
	}
}

// connect returns the connection. If there is no connection, it waits for one as long as this
// replica leads in the given term.
func (l *link) connect(g *Group, term uint64) (*linkConn, error) {
	for waited := false; ; waited = true {
		interrupted := g.replica.Changed()
		if waited && g.replica.LedTerm() != term {
			return nil, errNotLeading
		}
		l.mu.Lock()
		if l.conn != nil {
			defer l.mu.Unlock()
			return l.conn, nil
		}
		if time.Now().Before(l.refusedUntil) {
			l.mu.Unlock()
			return nil, ErrOwnConnection
		}
		changed := l.dial()
		l.waiting++
		l.mu.Unlock()
		if !waited {
			g.replica.NoteSilent(raft.ServerID(l.to))
		}
		var err error
		select {
		case <-changed:
		case <-interrupted:
		case <-g.closed:
			err = errStopped
		}
		l.mu.Lock()
		l.waiting--
		l.mu.Unlock()
		if err != nil {
			return nil, err
		}
	}
}

// replaceConn replaces a silent connection.
func (l *link) replaceConn(c *linkConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn == c {
		l.dial()
	}
}

// dial starts dialing, unless it is running already or the peer has refused recently. It
// returns a channel that is closed when dialing ends. The caller holds mu.
func (l *link) dial() <-chan struct{} {
	if l.changed == nil && !time.Now().Before(l.refusedUntil) {
		l.changed = make(chan struct{})
		if !l.hub.Go(l.dialOn) {
			l.changed = nil
		}
	}
	return l.changed
}

// dialOn dials until it has a connection, the peer has refused too often, or no heartbeat
// waits.
func (l *link) dialOn() {
	pause := time.NewTimer(0)
	defer pause.Stop()
	for ended := false; !ended; {
		select {
		case <-pause.C:
		case <-l.hub.Context().Done():
		}
		ctx, cancel := context.WithTimeout(l.hub.Context(), linkDialTimeout)
		began := time.Now()
		raw, err := l.hub.Streams.Dial(ctx, l.to, engine.PlaneRaft, engine.GroupIdentity{})
		cancel()
		ended = l.onDialed(raw, time.Since(began), err)
		pause.Reset(linkDialPause)
	}
}

// onDialed handles the result of one attempt. It returns true if dialing ends.
func (l *link) onDialed(raw net.Conn, took time.Duration, err error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.conn
	var no *engine.RefusedError
	switch {
	case err == nil:
		l.refused = 0
		c := newLinkConn(l, raw)
		c.dialTook, l.conn = took, c
		if !l.hub.Go(func() {
			defer context.AfterFunc(l.hub.Context(), func() { _ = raw.Close() })()
			c.read()
		}) {
			_ = raw.Close()
			l.conn = nil
		}
		if before != nil {
			before.end(errReplaced)
		}
	case errors.As(err, &no):
		if l.refused++; l.refused < refusalsMax {
			return false
		}
		l.refusedUntil = time.Now().Add(min(redialMin<<min(l.refused-refusalsMax, 10), redialMax))
	case l.hub.Context().Err() == nil && (l.waiting > 0 || before != nil && before.silence() > linkDialPause):
		return false
	}
	close(l.changed)
	l.changed = nil
	return true
}

// drop closes a connection and ends the calls that wait for its answers.
func (l *link) drop(c *linkConn, why error) {
	l.mu.Lock()
	if l.conn == c {
		l.conn = nil
	}
	l.mu.Unlock()
	c.end(why)
}

func (l *link) current() *linkConn {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.conn
}

// flush sends the waiting heartbeats at once.
func (l *link) flush() {
	if c := l.current(); c != nil {
		c.out.flush()
	}
}
