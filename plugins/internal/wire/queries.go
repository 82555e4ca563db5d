package wire

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/flow/pipeline"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// queries is the host's side of the lane for queries, a connection that does not use gRPC.
// Without the lane, each query is a gRPC call, which takes several times as much CPU time as
// the machine's own work.
type queries struct {
	c       *Client
	mux     *pipeline.Mux[fsm.Query, []byte]
	out     io.Writer
	in      *bufio.Reader
	message []byte // what the method send writes next

	unanswered unanswered
}

const (
	// queryBytesMax is the largest query on the lane. Larger ones use gRPC, so that they do not delay
	// others. So much fits into the buffer of a socket.
	queryBytesMax = 32 << 10
	// laneQueries and laneQueryBytes limit the queries that wait for answers on the lane. Further ones
	// use gRPC.
	laneQueries, laneQueryBytes = 1 << 16, 16 << 20
	// writeBytes is about the most that one system call writes, and the memory that is kept for it.
	writeBytes = 1 << 20
)

func newQueries(c *Client, conn io.ReadWriter) *queries {
	q := &queries{c: c, out: conn, in: bufio.NewReaderSize(conn, laneBufferBytes)}
	q.mux = pipeline.New[fsm.Query, []byte](pipeline.Config[fsm.Query]{
		RequestsMax: laneQueries, BytesMax: laneQueryBytes, BufferBytes: queryBytesMax,
		Size:    func(r *fsm.Query) int { return len(r.Data) },
		Send:    q.send,
		Cancel:  func(id uint64) { q.message = (&queryOut{id: id, cancel: true}).appendMessage(q.message) },
		Expired: func(err error) pipeline.Errors { return pipeline.Errors{Sent: err, Unsent: err} },
	})
	go q.mux.Run(c.life.Done())
	go q.receive()
	return q
}

// ask sends a query and waits for its answer. The result "sent" is false if the query is too long
// for the lane, or if the lane is full. The query must then use gRPC.
func (q *queries) ask(ctx context.Context, r fsm.Query) (answer []byte, sent bool, err error) {
	if isLong(r) {
		return nil, false, nil
	}
	answer, err = q.mux.TryDo(ctx, r)
	return answer, !errors.Is(err, pipeline.ErrFull), err
}

func isLong(r fsm.Query) bool {
	return (&queryOut{data: r.Data, index: r.Index, time: r.Time}).size() > queryBytesMax
}

// askAll sends the first n queries, and calls done once for each of them, perhaps before it returns.
// The others must use gRPC.
func (q *queries) askAll(ctx context.Context, rs []fsm.Query, done func(i int, answer []byte, err error)) (n int) {
	bytes := 0
	for _, r := range rs {
		if isLong(r) {
			return 0
		}
		bytes += len(r.Data)
	}
	data := make([]byte, 0, bytes) // the read may fail, and its caller reuse the bytes, before they are sent
	n, err := q.mux.Start(ctx, len(rs), func(i int) fsm.Query {
		r := rs[i]
		data = append(data, r.Data...)
		r.Data = data[len(data)-len(r.Data):]
		return r
	}, done)
	for ; n < len(rs) && !errors.Is(err, pipeline.ErrFull); n++ {
		done(n, nil, err)
	}
	return n
}

// send writes the queued queries with one system call.
func (q *queries) send() {
	now := time.Now()
	q.mux.Take(func(id uint64, r *fsm.Query) bool {
		if len(q.message) > writeBytes {
			return false
		}
		q.message = (&queryOut{data: r.Data, index: r.Index, time: r.Time, id: id}).appendMessage(q.message)
		q.unanswered.add(id, r.Data, now)
		return true
	})
	q.message = write(q.out, q.message)
}

// write writes b, and returns memory for the next bytes to write. It ignores an error: the connection
// has then ended, and the goroutine that reads from it notices the end.
func write(out io.Writer, b []byte) []byte {
	if len(b) > 0 {
		_, _ = out.Write(b)
	}
	if cap(b) > writeBytes {
		return nil
	}
	return b[:0]
}

// causeGrace limits how long the method "receive" waits for the reason why its connection has
// ended. The connection for batches may report the reason a little later.
const causeGrace = 500 * time.Millisecond

// receive hands the answers to their callers until the lane ends. Then the machine is lost.
func (q *queries) receive() {
	var err error
	for err == nil {
		var b []byte
		if b, err = readMessage(q.in, q.c.replyBytesMax); err == nil {
			err = q.answer(b)
		}
	}
	if errors.Is(err, errEnded) {
		notify.Sleep(q.c.life, causeGrace)
	}
	if q.c.closed.Load() {
		err = fmt.Errorf("%w: %w", fsm.ErrLost, errClosed) // not c.failed: it would mark the machine as lost, and Close would then hide the machine's own error
	} else {
		err = q.c.failed(context.Background(), "query", err)
	}
	q.mux.Close(pipeline.Errors{Sent: err, Unsent: err})
}

// answer decodes one QueryReply. The caller of the query may keep its value, because the
// memory of b is not reused.
func (q *queries) answer(b []byte) error {
	var id uint64
	var answer []byte
	var failure *fsmpb.Failure
	if err := eachField(b, func(tag byte, v value) error {
		switch tag {
		case answerValue:
			answer = v.bytes
		case answerFailure:
			failure = new(fsmpb.Failure)
			return proto.Unmarshal(v.bytes, failure)
		case answerID:
			id = v.num
		}
		return nil
	}); err != nil {
		return err
	}
	if !q.unanswered.remove(id) {
		return fmt.Errorf("answer to query %d, which was not asked", id)
	}
	q.mux.Receive(id, answer, errorOf(failure))
	q.mux.Deliver()
	return nil
}

// readMessage reads the length of a message, and then the message itself into new memory.
func readMessage(in *bufio.Reader, bytesMax int) ([]byte, error) {
	head, err := in.Peek(lengthBytes)
	if err != nil {
		return nil, errEnded
	}
	n := int(binary.LittleEndian.Uint32(head))
	if n > bytesMax {
		return nil, fmt.Errorf("a message of %d bytes exceeds the limit of %d", n, bytesMax)
	}
	_, _ = in.Discard(lengthBytes) // cannot fail after Peek
	b := make([]byte, n)
	if _, err := io.ReadFull(in, b); err != nil {
		return nil, errEnded
	}
	return b, nil
}
