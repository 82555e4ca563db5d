package streamnet

import (
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

const (
	// lateBytesMax limits the bytes read ahead on a slow link. At the limit the other side's
	// writes block. So a link with a delay of 1 s carries at most 4 MiB per second.
	lateBytesMax = 4 << 20
	// pieceBytes is what a piece counts towards that limit besides its data.
	pieceBytes = 64
	// packetBytes is the data in a full TCP packet on Ethernet.
	packetBytes = 1448
	// sentAgainAfter is what Linux TCP adds to the round trip for its retransmission timeout.
	sentAgainAfter = 200 * time.Millisecond
)

// lateQueue holds the bytes that have arrived on a faultConn but are not due yet. A piece
// that is late holds up all pieces behind it.
type lateQueue struct {
	arrived, taken chan struct{} // have capacity 1; notify that a piece was added or removed

	mu     sync.Mutex
	pieces []latePiece
	bytes  int
	end    error // returned after the last piece, and not before endDue
	endDue time.Time
	sent   time.Time // when a connection with a Rate has carried all pieces
}

// latePiece is what one read of the connection returned.
type latePiece struct {
	data []byte
	due  time.Time
	// unnoticed is true if the piece's last packet was lost, and no packet has got through since.
	unnoticed bool
}

func (q *lateQueue) hasRoom() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.bytes+len(q.pieces)*pieceBytes < lateBytesMax
}

// put adds bytes that arrive now. As in TCP, a packet that gets through reveals the losses
// before it, and those packets come one round trip later. Without such a packet the sender
// waits for its timeout.
func (q *lateQueue) put(p []byte, f LinkFault) {
	piece := latePiece{data: append([]byte(nil), p...)}
	q.mu.Lock()
	if now := time.Now(); f.Rate <= 0 || q.sent.Before(now) {
		q.sent = now
	}
	if f.Rate > 0 {
		q.sent = q.sent.Add(time.Duration(len(p)) * time.Second / time.Duration(f.Rate))
	}
	piece.due = q.sent.Add(f.drawDelay())
	again := piece.due.Add(2*f.Delay + f.Jitter)
	if f.losesOneOf(1) {
		piece.due, piece.unnoticed = again.Add(sentAgainAfter), true
	} else {
		for i := len(q.pieces) - 1; i >= 0 && q.pieces[i].unnoticed; i-- {
			lost := &q.pieces[i]
			if lost.unnoticed = false; again.Before(lost.due) {
				lost.due = again
			}
		}
		if f.losesOneOf((len(p) - 1) / packetBytes) {
			piece.due = again
		}
	}
	q.pieces = append(q.pieces, piece)
	q.bytes += len(p)
	q.mu.Unlock()
	notify.Poke(q.arrived)
}

// finish adds the end of the connection, which travels as slowly as bytes do.
func (q *lateQueue) finish(err error, f LinkFault) {
	q.mu.Lock()
	q.end, q.endDue = err, time.Now().Add(f.drawDelay())
	q.mu.Unlock()
	notify.Poke(q.arrived)
}

// take copies the due bytes to p. If there are none, it returns the time until the next
// bytes or the end are due, or 0 if the queue is empty.
func (q *lateQueue) take(p []byte) (n int, wait time.Duration, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for n < len(p) && len(q.pieces) > 0 {
		first := &q.pieces[0]
		if wait = time.Until(first.due); wait > 0 {
			break
		}
		k := copy(p[n:], first.data)
		n, q.bytes = n+k, q.bytes-k
		if first.data = first.data[k:]; len(first.data) == 0 {
			q.pieces[0] = latePiece{}
			q.pieces = q.pieces[1:]
		}
	}
	if n > 0 {
		notify.Poke(q.taken)
		return n, 0, nil
	}
	if len(q.pieces) == 0 && q.end != nil {
		if wait = time.Until(q.endDue); wait <= 0 {
			return 0, 0, q.end
		}
	}
	return 0, max(wait, 0), nil
}

// drawDelay returns a random delay for a packet that is not lost.
func (f LinkFault) drawDelay() time.Duration {
	if f.Jitter > 0 {
		return f.Delay + rand.N(f.Jitter+1)
	}
	return f.Delay
}

// losesOneOf draws whether at least one of so many packets is lost.
func (f LinkFault) losesOneOf(packets int) bool {
	return f.Loss > 0 && rand.Float64() >= math.Pow(1-min(f.Loss, 1), float64(packets))
}
