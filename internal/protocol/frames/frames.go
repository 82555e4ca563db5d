// Package frames carries protobuf messages over a connection. The Go client and the nodes use it
// for commands and queries, because gRPC takes more CPU time and more hand-overs between
// goroutines (docs/internals/adr/0003-client-stream.md).
//
// A frame is a length in four bytes, little-endian, and an encoded message. In the last frame of a
// stream, the highest bit of the length is set, and the message is an error.
package frames

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"

	"google.golang.org/protobuf/proto"
)

// Header is a header of the upgrade request that begins a connection between the Go client and a
// node. A client that sends it can use frames instead of gRPC. The node then sends it in its answer
// too. The header Upgrade cannot tell frames from gRPC: it has the same value for both, because
// proxies refuse an answer whose Upgrade header differs from the request's.
const Header = "Diarchy-Frames"

const (
	lengthBytes = 4
	lastFrame   = 1 << 31
	bufferBytes = 64 << 10
	// keptBytes is how much memory an idle Pipe keeps for its next message, in each direction. Longer
	// messages share the memory in longBuffers.
	keptBytes = 8 << 10
	// sharedBytes is the longest message whose memory is used again.
	sharedBytes = 1 << 20
	// aheadBytes limits how much memory is allocated for a message before its bytes arrive, because the
	// other side may announce a longer message than it sends.
	aheadBytes = 64 << 10
)

// longBuffers holds buffers for messages longer than keptBytes. All Pipes share these buffers. The
// garbage collector frees the buffers that are not in use.
var longBuffers = sync.Pool{New: func() any { return new([]byte) }}

// Pipe sends and receives messages. Send and Receive may run in two different goroutines.
type Pipe struct {
	// Admit, if set, is called with the length of each message before it is read, and Check with its
	// bytes before they are decoded. Receive returns their errors.
	Admit func(length int) error
	Check func(message []byte) error

	conn     io.ReadWriter
	in       *bufio.Reader
	bytesMax int
	sent     []byte // memory for short messages
	received []byte // memory for short messages
}

// New returns a Pipe over a connection. Receive refuses messages of more than bytesMax bytes.
func New(conn io.ReadWriter, bytesMax int) *Pipe {
	return &Pipe{conn: conn, in: bufio.NewReaderSize(conn, bufferBytes), bytesMax: bytesMax}
}

// Errors of Receive.
var (
	// ErrLast means that the other side has ended the stream with an error.
	ErrLast = errors.New("the other side has ended the stream")
	// ErrTooLong means that a message is longer than allowed.
	ErrTooLong = errors.New("message too long")
	// ErrInvalid means that a message cannot be decoded.
	ErrInvalid = errors.New("message cannot be decoded")
)

// Send sends a message. If it returns io.EOF, the connection has ended, and Receive returns the
// reason.
func (p *Pipe) Send(m proto.Message) error { return p.send(m, 0) }

// SendLast ends the stream with an error.
func (p *Pipe) SendLast(failure proto.Message) error { return p.send(failure, lastFrame) }

func (p *Pipe) send(m proto.Message, flag uint32) error {
	n := lengthBytes + proto.Size(m)
	if uint64(n) >= lastFrame {
		return fmt.Errorf("%w: %d bytes", ErrTooLong, n)
	}
	b, free := memory(&p.sent, n)
	defer free()
	out, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(grow(b, n)[:lengthBytes], m)
	if err != nil {
		return err
	}
	binary.LittleEndian.PutUint32(out, uint32(len(out)-lengthBytes)|flag)
	if _, err = p.conn.Write(out); err != nil {
		return io.EOF
	}
	return nil
}

// memory returns a buffer for a message of n bytes. The buffer may be too short: grow and Pipe.read
// then replace it. The caller must call the returned function when it does not need the buffer any
// more.
func memory(kept *[]byte, n int) (b *[]byte, free func()) {
	if n <= keptBytes {
		return kept, func() {}
	}
	b = longBuffers.Get().(*[]byte)
	return b, func() {
		if cap(*b) <= sharedBytes {
			longBuffers.Put(b)
		}
	}
}

// grow returns the memory of *b with room for n bytes. It replaces *b if that is too short.
func grow(b *[]byte, n int) []byte {
	if cap(*b) < n {
		*b = make([]byte, n)
	}
	return (*b)[:n]
}

// Receive receives a message. If the result is ErrLast, the error of the other side is in the
// argument "failure". If the connection ended between two messages, the result is io.EOF.
func (p *Pipe) Receive(m, failure proto.Message) error {
	head, err := p.in.Peek(lengthBytes)
	if err != nil {
		if errors.Is(err, io.EOF) && len(head) > 0 {
			return io.ErrUnexpectedEOF
		}
		return err
	}
	length := binary.LittleEndian.Uint32(head)
	n := int(length &^ lastFrame)
	if n > p.bytesMax {
		return fmt.Errorf("%w: %d bytes, and the limit is %d", ErrTooLong, n, p.bytesMax)
	}
	_, _ = p.in.Discard(lengthBytes) // cannot fail after Peek
	if p.Admit != nil {
		if err := p.Admit(n); err != nil {
			return err
		}
	}
	memory, free := memory(&p.received, n)
	defer free()
	b, err := p.read(memory, n)
	if err == nil && p.Check != nil {
		err = p.Check(b)
	}
	if err != nil {
		return err
	}
	last := length&lastFrame != 0
	if last {
		m = failure
	}
	if err := (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(b, m); err != nil { // copies what it needs of b
		return fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	if last {
		return ErrLast
	}
	return nil
}

// read returns the next n bytes, in the given memory. If that is too short, it allocates more as the
// bytes arrive.
func (p *Pipe) read(memory *[]byte, n int) ([]byte, error) {
	for done := 0; ; {
		b := *memory
		if cap(b) < n {
			if room := min(n, max(aheadBytes, 2*done)); cap(b) < room {
				*memory = append(make([]byte, 0, room), b[:done]...)
				b = *memory
			}
		}
		b = b[:min(n, cap(b))]
		if _, err := io.ReadFull(p.in, b[done:]); err != nil {
			if errors.Is(err, io.EOF) {
				err = io.ErrUnexpectedEOF
			}
			return nil, err
		}
		if done = len(b); done == n {
			return b, nil
		}
	}
}
