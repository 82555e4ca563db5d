package vsr

import (
	"cmp"
	"slices"
)

// A replica that catches up asks for the next piece of the log or of a snapshot when it has the last one.
// If it got one piece for each request, a long link would be idle for a round trip after each piece. So the
// sender sends ahead, and a request only tells it which pieces have arrived. The receiver need not know this.

// train is the pieces that were sent to a peer, and that the peer has not confirmed. Positions are ops of
// the log, or offsets in a snapshot.
type train struct {
	asked   uint64 // the position in the last request
	askedAt uint64
	ends    [trainMax]uint64 // the positions after the pieces, in order
	n       int
	wary    int // a piece may have been lost, so nothing is sent ahead for this many requests
}

const trainMax = 8

// answer handles a request for what follows a position. The function "send" sends the piece that follows
// a position, and returns where it ends; that is the same position if there is nothing to send. The argument
// "again" is true if the request is a repetition.
func (t *train) answer(position, now, roundTrip uint64, send func(after uint64, again bool) (end uint64)) {
	if t.n > 0 && position == t.asked {
		if t.wary > 0 {
			t.n = 1 // the second loss: the later pieces are probably lost too
		}
		if t.n > 1 {
			t.wary = 2 * trainMax
		}
		send(position, true)
		return
	}
	follows := t.endsAt(position) // the first piece goes alone, because it may have to wait for a connection
	t.confirm(position)
	// One piece is arriving, and the others fill the round trip twice over, so that the rate can grow.
	want := 1
	if t.wary > 0 {
		t.wary--
	} else if follows && roundTrip > 0 {
		want = int(min(2+2*roundTrip/max(now-t.askedAt, 1), trainMax))
	}
	t.asked, t.askedAt = position, now
	for t.n < want {
		if t.n > 0 {
			position = t.ends[t.n-1]
		}
		end := send(position, false)
		if end == position {
			return
		}
		t.ends[t.n] = end
		t.n++
	}
}

// confirm forgets the pieces up to a position. If no piece ends there, the peer has not got what was sent, or
// has got it elsewhere. Then confirm forgets all.
func (t *train) confirm(position uint64) {
	arrived := cmp.Or(slices.Index(t.ends[:t.n], position)+1, t.n)
	t.n = copy(t.ends[:], t.ends[arrived:t.n])
}

func (t *train) endsAt(position uint64) bool { return slices.Contains(t.ends[:t.n], position) }

// ChunkSize returns the size of the chunk of a snapshot that begins at an offset, unless the snapshot ends
// sooner. The first chunks are small and double, so the receiver learns how long to wait for a large one.
func (c *Config) ChunkSize(offset uint64) uint64 {
	return min(max(offset, firstChunkBytes), uint64(c.ChunkBytes))
}

const firstChunkBytes = 64 << 10
