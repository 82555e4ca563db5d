package traced

import (
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// countingLayer counts the bytes of the connections that it dials.
type countingLayer struct {
	net.Listener
	bytes atomic.Int64
}

func (l *countingLayer) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	c, err := net.DialTimeout("tcp", string(to), timeout)
	return countingConn{c, &l.bytes}, err
}

type countingConn struct {
	net.Conn
	bytes *atomic.Int64
}

func (c countingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.bytes.Add(int64(n))
	return n, err
}

func (c countingConn) Write(b []byte) (int, error) {
	c.bytes.Add(int64(len(b)))
	return c.Conn.Write(b)
}

// The trace encodes each message again, so it must do that as raft's transport does.
func TestBytesAreThoseOnTheWire(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var reported atomic.Int64
	tracer := New(func(e engine.TraceEvent) { reported.Add(int64(e.Bytes)) }, func(*raft.Log) []engine.Entry { return nil })
	layer := &countingLayer{Listener: l}
	transport := tracer.Wrap(raft.NewNetworkTransport(layer, 1, time.Minute, io.Discard))
	defer transport.Close()
	go func() {
		rpc := <-transport.Consumer()
		rpc.Respond(&raft.AppendEntriesResponse{Term: 3, LastLog: 70_000, Success: true}, nil)
	}()
	req := &raft.AppendEntriesRequest{Term: 3, Entries: []*raft.Log{{Index: 70_000, Term: 3, Data: make([]byte, 300), AppendedAt: time.Now()}}}
	if err := transport.AppendEntries("a", transport.LocalAddr(), req, new(raft.AppendEntriesResponse)); err != nil {
		t.Fatal(err)
	}
	if got, want := reported.Load(), layer.bytes.Load(); got != want {
		t.Errorf("the trace has %d bytes, and the connection had %d", got, want)
	}
}
