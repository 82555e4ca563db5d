package streamnet

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// The audit's questions go over a connection of the peer service's plane, for auditGroup. The dialing node sends
// one request at a time, and gets a receipt for each connection in it:
//
//	request: kind u8, number of IDs u8, IDs of u64
//	answer:  number of receipts u8, receipts
//	receipt: flags u8 (1: known, 2: reading), sent u32, received u32, progress u32
//
// Integers are big endian. A node can name only its own connections with the other.
const (
	auditAsk    = 1
	auditGiveUp = 2 // the other node closes these connections as dead

	receiptBytes = 13
	// auditConnsMax keeps an answer below 1,280 bytes with all headers, which every path of IPv6 must carry.
	auditConnsMax = 64

	exchangeTimeout = 10 * time.Second
	// refusedPause is how long a node that has refused the audit's connection is not asked.
	refusedPause = 30 * time.Second
)

var auditGroup = engine.GroupIdentity{ID: engine.UUID{'a', 'u', 'd', 'i', 't'}}

var errNoReceipts = errors.New("the node gives no receipts")

// serveAudits answers the other nodes until the Net closes, which also closes their connections.
func (s *Net) serveAudits(l engine.PeerListener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		s.running.Go(func() {
			defer c.Close()
			for s.answerAudit(c) == nil {
			}
		})
	}
}

// answerAudit answers one request.
func (s *Net) answerAudit(from engine.PeerConn) error {
	var head [2]byte
	if _, err := io.ReadFull(from, head[:]); err != nil {
		return err
	}
	kind, count := head[0], head[1]
	if kind != auditAsk && kind != auditGiveUp || count > auditConnsMax {
		return errDamaged
	}
	ids := make([]byte, 8*int(count))
	if _, err := io.ReadFull(from, ids); err != nil {
		return err
	}
	answer := []byte{count}
	for ; len(ids) > 0; ids = ids[8:] {
		s.mu.Lock()
		c := s.audited[auditKey{from.From(), connID(binary.BigEndian.Uint64(ids))}]
		s.mu.Unlock()
		if c == nil {
			answer = receipt{}.append(answer)
			continue
		}
		answer = c.receipt().append(answer)
		if kind == auditGiveUp {
			if !c.dead.Swap(true) {
				s.metrics.dead.Inc()
				s.losses.note(c.from, time.Now())
			}
			c.sever()
		}
	}
	_, err := from.Write(answer)
	return err
}

func (r receipt) append(b []byte) []byte {
	var flags byte
	if r.known {
		flags |= 1
	}
	if r.reading {
		flags |= 2
	}
	b = binary.BigEndian.AppendUint32(append(b, flags), r.sent)
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, r.received), r.progress)
}

func readReceipts(r io.Reader) ([]receipt, error) {
	var count [1]byte
	if _, err := io.ReadFull(r, count[:]); err != nil {
		return nil, err
	}
	b := make([]byte, int(count[0])*receiptBytes)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, err
	}
	var all []receipt
	for ; len(b) > 0; b = b[receiptBytes:] {
		all = append(all, receipt{
			known: b[0]&1 != 0, reading: b[0]&2 != 0,
			sent: binary.BigEndian.Uint32(b[1:]), received: binary.BigEndian.Uint32(b[5:]), progress: binary.BigEndian.Uint32(b[9:]),
		})
	}
	return all, nil
}

// auditLine carries an auditor's requests. Its connection stays open while there are others to that node, because a
// handshake of TLS is dear, and has long packets.
type auditLine struct {
	net *Net
	to  engine.NodeID

	conn         *streamConn    // nil if there is none
	answers      chan []receipt // of conn; closed at its end
	took         time.Duration  // the last exchange on one connection, or the last dial
	refusedUntil time.Time
}

type dialResult struct {
	conn *streamConn
	took time.Duration
	err  error
}

// exchange sends a request and returns a receipt for each connection. The line's own connection may be dead too.
// So if the answer is late, exchange dials another, and takes whichever comes first.
func (l *auditLine) exchange(kind byte, conns []*streamConn) ([]receipt, error) {
	if time.Now().Before(l.refusedUntil) {
		return nil, errNoReceipts
	}
	select {
	case <-l.answers: // the connection has ended since the last exchange
		l.hangUp()
	default:
	}
	request := []byte{kind, byte(len(conns))}
	for _, c := range conns {
		request = binary.BigEndian.AppendUint64(request, uint64(c.id))
	}
	ctx, cancel := context.WithTimeout(l.net.ctx, exchangeTimeout)
	defer cancel()
	dialed, sentAt := make(chan dialResult), time.Now()
	late := time.NewTimer(l.send(request))
	defer late.Stop()
	for {
		select {
		case receipts := <-l.answers:
			if len(receipts) != len(conns) {
				l.hangUp()
				return nil, errNoReceipts
			}
			l.took = time.Since(sentAt)
			return receipts, nil
		case <-late.C:
			l.net.running.Go(func() { l.dial(ctx, dialed) })
		case d := <-dialed:
			_, refused := errors.AsType[*engine.RefusedError](d.err)
			switch {
			case d.err == nil:
				l.use(d.conn)
				l.took, sentAt = d.took, time.Now()
				late.Reset(l.send(request))
			case l.conn == nil && refused:
				l.refusedUntil = time.Now().Add(refusedPause)
				return nil, d.err
			case l.conn == nil:
				return nil, d.err
			case !refused:
				late.Reset(sweepEvery)
			}
		case <-ctx.Done():
			l.hangUp()
			return nil, ctx.Err()
		}
	}
}

// send sends a request if there is a connection, and returns when to dial another.
func (l *auditLine) send(request []byte) time.Duration {
	c := l.conn
	if c == nil {
		return 0
	}
	l.net.running.Go(func() {
		if _, err := c.Write(request); err != nil {
			c.sever()
		}
	})
	return max(sweepEvery, 2*l.took)
}

func (l *auditLine) dial(ctx context.Context, result chan<- dialResult) {
	began := time.Now()
	c, err := l.net.dial(ctx, l.to, engine.PlanePeer, auditGroup)
	select {
	case result <- dialResult{c, time.Since(began), err}:
	case <-ctx.Done():
		if err == nil {
			c.sever()
		}
	}
}

// use replaces the line's connection.
func (l *auditLine) use(c *streamConn) {
	l.hangUp()
	answers := make(chan []receipt, 1)
	l.conn, l.answers = c, answers
	l.net.running.Go(func() {
		defer close(answers)
		defer c.sever()
		for {
			receipts, err := readReceipts(c)
			if err != nil {
				return
			}
			select {
			case answers <- receipts:
			default: // nobody has asked
				return
			}
		}
	})
}

func (l *auditLine) hangUp() {
	if l.conn != nil {
		l.conn.sever()
	}
	l.conn, l.answers = nil, nil
}
