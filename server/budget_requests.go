package server

import (
	"context"
	"encoding/binary"
	"io"
	"net/http"
	"strings"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

const (
	// messageCallsMax limits the calls and runs in one message on a stream.
	messageCallsMax = 1 << 16
	// callBytes is what a decoded call counts besides its data. On the wire it can be as short as 2 bytes.
	callBytes = 64
	// inflationMax is how many bytes gzip can make of one.
	inflationMax = 1032
)

// decodedBytes is the most that a stream's message of n bytes counts once it is decoded.
func decodedBytes(n int) int { return n + min(n/2, messageCallsMax)*callBytes }

// admit waits for room for a request's next message or its body, in place of the previous one. A message
// counts for at most half of the pool, so that one alone cannot block all others.
func (t *tab) admit(ctx context.Context, group string, bytes int) error {
	t.request.Release()
	if t.upkeep != noUpkeep && bytes <= upkeepBytes {
		return nil
	}
	if last := t.conn.group.Load(); group == "" && last != nil {
		group = *last
	}
	bytes = min(bytes, t.s.pools.requests.Size()/2)
	if t.request = t.s.pools.requests.Ask(t.holder(group), bytes, bytes); t.request.Ready() == nil {
		return nil
	}
	if !t.conn.pause() {
		t.request.Release()
		return errNoRoom
	}
	defer t.conn.resume()
	if t.ping == nil { // a stream has no timeout
		return t.awaitBriefly(ctx, t.request)
	}
	return t.await(ctx, t.request, nil)
}

// decoded gives back the room that the admitted message has not needed, now that its group is known.
func (t *tab) decoded(group string, bytes int) {
	group = group[:min(len(group), service.NameBytesMax)]
	if last := t.conn.group.Load(); last == nil || *last != group {
		t.conn.group.Store(new(strings.Clone(group)))
	}
	t.request.Keep(bytes, group)
}

// arrival ends a client that holds room for a message and does not send it: each receivedPart must arrive
// within Config.StallTimeout. The zero value is stopped.
type arrival struct {
	timer *time.Timer
	limit time.Duration
}

// start begins to watch a message that has got room for the given bytes.
func (a *arrival) start(bytes int, limit time.Duration, end func()) {
	if bytes > allowanceBytes {
		a.timer, a.limit = time.AfterFunc(limit, end), limit
	}
}

func (a *arrival) progress() {
	if a.timer != nil {
		a.timer.Reset(a.limit)
	}
}

func (a *arrival) stop() {
	if a.timer != nil {
		a.timer.Stop()
		a.timer = nil
	}
}

// meteredBody is a request's body whose bytes are admitted before they are read.
type meteredBody struct {
	io.ReadCloser
	ctx   context.Context // a stream replaces it before it reads
	tab   *tab
	out   *stallWriter
	limit int // of one message; whoever reads the body enforces it
	// next reads the beginning of the next message into "head", and returns the message's length
	// and the room that it needs.
	next func() (length, room int, err error)
	// refusal is why a message was not admitted.
	refusal error

	group    string
	head     []byte // read ahead
	left     int    // of the current message, with "head"
	received int    // since the last progress
	arrival  arrival
}

// meterRPC returns the body of a gRPC call, in any of the protocols of the connect library.
func (t *tab) meterRPC(out *stallWriter, r *http.Request) *meteredBody {
	b := &meteredBody{ReadCloser: r.Body, ctx: r.Context(), tab: t, out: out, limit: t.s.messageBytesOf(r.URL.Path)}
	if kind := strings.ToLower(r.Header.Get("Content-Type")); strings.HasPrefix(kind, "application/grpc") || strings.HasPrefix(kind, "application/connect") {
		b.meterMessages(r.URL.Path)
	} else {
		b.meterWhole(r, func(n int) int { return n + b.inflated(n, r.Header.Get("Content-Encoding") != "") })
	}
	return b
}

// aheadBytes is how much is read of a body of unknown length, to see whether it is short.
const aheadBytes = 1 << 10

// meterWhole admits a body as one message. The function "room" returns what n bytes of it need.
func (b *meteredBody) meterWhole(r *http.Request, room func(n int) int) {
	b.next = func() (int, int, error) {
		b.next = nil
		n := int(min(r.ContentLength, int64(b.limit)))
		if n < 0 {
			ahead, err := io.ReadAll(io.LimitReader(b.ReadCloser, aheadBytes))
			if err != nil {
				return 0, 0, err
			}
			if b.head, n = ahead, len(ahead); n == aheadBytes {
				n = max(n, b.limit)
			}
		}
		return n, room(n), nil
	}
}

// takesSeveral reports whether a method's request is a stream of messages.
func takesSeveral(procedure string) bool {
	return mayPause(procedure) || procedure == pb.DiarchyRestoreSnapshotProcedure
}

// meterMessages admits the messages of gRPC, gRPC-Web or a stream of the connect protocol one by one.
func (b *meteredBody) meterMessages(procedure string) {
	var prefix [5]byte // flags and length
	several, first := takesSeveral(procedure), true
	b.next = func() (int, int, error) {
		if _, err := io.ReadFull(b.ReadCloser, prefix[:]); err != nil {
			return 0, 0, err
		}
		if !first && !several { // the reader would hold the first message while it reads this one
			return 0, 0, toConnect(engine.ErrInvalid.Because("this method takes one message, and got several"))
		}
		b.head, first = prefix[:], false
		n := int64(binary.BigEndian.Uint32(prefix[1:]))
		if n > int64(b.limit) { // the reader discards it and ends the call
			b.next = nil
			return len(prefix), 0, nil
		}
		room := int(n) + b.inflated(int(n), prefix[0]&1 != 0)
		if procedure == pb.DiarchyStreamProcedure {
			room = decodedBytes(room)
		}
		return len(prefix) + int(n), room, nil
	}
}

// inflated returns the most bytes that decompression makes of a message.
func (b *meteredBody) inflated(n int, compressed bool) int {
	if !compressed {
		return 0
	}
	return int(min(int64(n)*inflationMax, int64(b.limit)))
}

func (b *meteredBody) Read(p []byte) (n int, err error) {
	if b.refusal != nil {
		return 0, toConnect(b.refusal)
	}
	if b.left <= 0 && b.next != nil {
		length, room, err := b.next()
		if err != nil {
			return 0, err
		}
		if b.refusal = b.tab.admit(b.ctx, b.group, room); b.refusal != nil {
			return 0, toConnect(b.refusal)
		}
		b.left, b.received = length, 0
		b.arrival.start(room, b.tab.s.cfg.StallTimeout, func() { b.out.interrupt() })
	}
	switch {
	case len(b.head) > 0:
		n = copy(p, b.head)
		b.head = b.head[n:]
	case b.next != nil:
		n, err = b.ReadCloser.Read(p[:min(len(p), b.left)])
	default:
		n, err = b.ReadCloser.Read(p)
	}
	if b.received += n; b.received >= receivedPart {
		b.received = 0
		b.arrival.progress()
	}
	if b.left -= n; b.left <= 0 || err != nil {
		b.arrival.stop()
	}
	return n, err
}
