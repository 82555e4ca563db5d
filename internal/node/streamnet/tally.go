package streamnet

import (
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"net"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
)

// tally is what one end of a connection counts for the audit (audit.go). Counts of bytes wrap around.
// Times are numbers of sweeps.
type tally struct {
	id    connID
	meter *meter // nil without TLS
	// Set under Net.mu. Later connections have a higher order.
	order, openedAt uint64

	sent     atomic.Uint32 // includes what a running Write has not written yet
	received atomic.Uint32
	reading  atomic.Bool
	// unanswered is the time of the first write after the last sign that the connection works, or 0.
	unanswered atomic.Uint64
	heard      atomic.Uint64 // the time of the last such sign

	stuck, dead atomic.Bool

	// Only the running round of the node's auditor uses these.
	out, in  stall
	wasKnown bool // the other node has had a receipt for it
}

// connID names a connection at both ends. The audit leaves out connections whose ID is 0.
type connID uint64

// identifyConn derives an ID from what both ends know, because the previous release refuses a hello with
// another field. With TLS the ID comes from the session's keys. Without TLS it has the dialer's port, so
// the two ends disagree if that port is translated on the way, and the audit then finds nothing.
func identifyConn(c net.Conn, h hello, dialer engine.NodeID, dialerAddr net.Addr) connID {
	if h.group == auditGroup.ID {
		return 0
	}
	if over, ok := c.(*tls.Conn); ok {
		state := over.ConnectionState()
		key, err := state.ExportKeyingMaterial("EXPERIMENTAL diarchy connection", nil, 8)
		if err != nil {
			return 0
		}
		return connID(binary.BigEndian.Uint64(key))
	}
	_, port, err := net.SplitHostPort(dialerAddr.String())
	if err != nil {
		return 0
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %s %d %s", dialer, port, h.plane, h.group))
	return connID(binary.BigEndian.Uint64(sum[:]))
}

// meter counts the bytes that arrive below TLS. TLS passes on only whole records, and one of those takes
// seconds on a slow link.
type meter struct {
	net.Conn
	arrived atomic.Uint32
}

func (m *meter) Read(p []byte) (int, error) {
	n, err := m.Conn.Read(p)
	m.arrived.Add(uint32(n))
	return n, err
}

// noteSent is called before bytes are written, and with a negative number for those that were not.
func (t *tally) noteSent(bytes int, now uint64) {
	if bytes == 0 {
		return
	}
	t.sent.Add(uint32(bytes))
	if t.unanswered.Load() == 0 {
		t.unanswered.Store(now)
	}
}

func (t *tally) noteReceived(bytes int, now uint64) {
	if bytes == 0 {
		return
	}
	t.received.Add(uint32(bytes))
	t.heard.Store(now)
	t.unanswered.Store(0)
	if t.stuck.Load() {
		t.stuck.Store(false)
	}
}

// settle ends the questions about a connection, unless it has sent more than the given count by now.
func (t *tally) settle(sent uint32, now uint64) {
	t.unanswered.Store(0)
	if t.sent.Load() != sent {
		t.unanswered.Store(now)
	}
}

// receipt is the state of one end of a connection.
type receipt struct {
	known          bool // the node has such a connection
	reading        bool // its user waits for bytes
	sent, received uint32
	progress       uint32 // changes with every packet that arrives
}

func (t *tally) receipt() receipt {
	r := receipt{known: true, reading: t.reading.Load(), sent: t.sent.Load(), received: t.received.Load()}
	r.progress = r.received
	if t.meter != nil {
		r.progress += t.meter.arrived.Load()
	}
	return r
}

// lacks reports whether this end has received less than the other has sent.
func (r receipt) lacks(sent uint32) bool { return int32(sent-r.received) > 0 }

// stall follows one direction of a connection from round to round.
type stall struct {
	progress uint32 // of the receiver, in the last round
	rounds   int    // in a row in which the receiver waited for bytes that were sent, and none had come
	patience int    // the auditor's, when the stall began
}

// observe takes what the sender had sent, and a later receipt of the receiver. A receiver that does not
// read is busy or waits for its disk, which says nothing about the connection.
func (s *stall) observe(sent uint32, receiver receipt, patience int) {
	switch {
	case !receiver.reading || !receiver.lacks(sent):
		*s = stall{progress: receiver.progress}
	case s.rounds == 0 || s.progress != receiver.progress:
		*s = stall{progress: receiver.progress, rounds: 1, patience: patience}
	default:
		s.rounds++
	}
}

func (s *stall) isFatal() bool { return s.rounds > s.patience }
