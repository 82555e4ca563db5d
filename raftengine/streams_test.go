package raftengine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

func TestTransferredCountsTheRequestUnderWay(t *testing.T) {
	near, far := net.Pipe()
	defer near.Close()
	go func() {
		_, _ = io.CopyN(io.Discard, far, 3*progressBytes)
		_, _ = far.Write([]byte{1})
	}()
	c := &layerConn{Conn: near, layer: &streamLayer{term: func() uint64 { return 1 }}, to: "b"}
	if n, err := c.Write(make([]byte, 3*progressBytes)); err != nil || c.layer.transferred("b") != int64(n) {
		t.Errorf("before the response: %d, %v", c.layer.transferred("b"), err)
	}
	if _, err := c.Read(make([]byte, 1)); err != nil || c.layer.transferred("b") != 0 {
		t.Errorf("after the response: %d, %v", c.layer.transferred("b"), err)
	}
}

// One connection carries two large requests, each of which takes longer than the timeout. The term ends during the second.
func TestTimeoutGrowsOnlyWhileTheTermLasts(t *testing.T) {
	for name, begin := range map[string]func(*layerConn, time.Time) error{
		"single": (*layerConn).SetDeadline, "pipeline": (*layerConn).SetWriteDeadline,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, far := net.Pipe()
				defer near.Close()
				go func() { _, _ = io.Copy(io.Discard, far) }()
				term := uint64(7)
				link := slowStreams{perSecond: 2 * progressBytes / int(transportTimeout/time.Second), sent: new(atomic.Int64)}
				c := &layerConn{Conn: slowConn{near, link}, layer: &streamLayer{term: func() uint64 { return term }}, to: "b"}
				request := make([]byte, 8*progressBytes)

				_ = begin(c, time.Now().Add(transportTimeout))
				if _, err := c.Write(request); err != nil {
					t.Errorf("within its term: %v", err)
				}
				_ = begin(c, time.Now().Add(transportTimeout))
				term++
				if _, err := c.Write(request); !errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("after its term: %v", err)
				}
			})
		})
	}
}

// recordingConn reads and writes any number of bytes at once.
type recordingConn struct {
	net.Conn
	writeErr error
	deadline time.Time
	closed   bool
}

func (c *recordingConn) Read(b []byte) (int, error)    { return len(b), nil }
func (c *recordingConn) SetDeadline(t time.Time) error { c.deadline = t; return nil }
func (c *recordingConn) Close() error                  { c.closed = true; return nil }

func (c *recordingConn) Write(b []byte) (int, error) {
	if c.writeErr != nil {
		return 0, c.writeErr
	}
	return len(b), nil
}

func newBareLayer() *streamLayer {
	return &streamLayer{term: func() uint64 { return 3 }, conns: map[*layerConn]struct{}{}, cancel: func() {}}
}

func TestWhichWritesExtendTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, c := range map[string]struct {
			bytes        int
			err          error
			before, want time.Duration
		}{
			"small":                  {bytes: progressBytes, before: time.Second, want: time.Second},
			"large":                  {bytes: progressBytes + 1, before: time.Second, want: transportTimeout},
			"with a longer deadline": {bytes: progressBytes + 1, before: time.Hour, want: time.Hour},
			"failed":                 {bytes: progressBytes + 1, err: syscall.EPIPE, before: time.Second, want: time.Second},
		} {
			inner := &recordingConn{writeErr: c.err}
			conn := &layerConn{Conn: inner, layer: newBareLayer(), to: "b"}
			_ = conn.SetDeadline(time.Now().Add(c.before))
			if _, err := conn.Write(make([]byte, c.bytes)); !errors.Is(err, c.err) || time.Until(inner.deadline) != c.want {
				t.Errorf("%s: %v, and the deadline is in %s", name, err, time.Until(inner.deadline))
			}
		}
	})
}

func TestWhichDialsAreUnanswered(t *testing.T) {
	for err, want := range map[error]bool{
		context.DeadlineExceeded:                true,
		io.EOF:                                  true,
		io.ErrUnexpectedEOF:                     true,
		&net.OpError{Err: syscall.ECONNREFUSED}: false,
		&engine.RefusedError{}:                  false,
	} {
		if got := isUnanswered(fmt.Errorf("dial: %w", err)); got != want {
			t.Errorf("%v: %t", err, got)
		}
	}
}

type connWithAudit struct {
	recordingConn
	stuck bool
}

func (c *connWithAudit) IsStuck() bool { return c.stuck }

func TestOnlyAStuckDialedConnectionCountsAsDead(t *testing.T) {
	for name, c := range map[string]struct {
		conn *layerConn
		want bool
	}{
		"stuck":            {&layerConn{Conn: &connWithAudit{stuck: true}, to: "b"}, true},
		"healthy":          {&layerConn{Conn: &connWithAudit{}, to: "b"}, false},
		"without an audit": {&layerConn{Conn: &recordingConn{}, to: "b"}, false},
		"accepted":         {&layerConn{Conn: &connWithAudit{stuck: true}, from: "b"}, false},
	} {
		layer, dead := newBareLayer(), false
		layer.onDead = func(raft.ServerID) { dead = true }
		conn := must(layer.track(c.conn))
		must(conn.Write([]byte{1}))
		stuck := layer.isStuck("b")
		if _ = conn.Close(); stuck != c.want || dead != c.want {
			t.Errorf("%s: stuck: %t, dead: %t", name, stuck, dead)
		}
	}
}

// A wrong "true" makes a follower give up a snapshot at a short pause.
func TestWhoWaitsForAResponse(t *testing.T) {
	for name, c := range map[string]struct {
		conn            *layerConn
		responded, want bool
	}{
		"another replica":           {conn: &layerConn{from: "c"}, want: true},
		"one that has its response": {conn: &layerConn{from: "c"}, responded: true},
		"the sender":                {conn: &layerConn{from: "b"}},
		"a dialed connection":       {conn: &layerConn{to: "c"}},
	} {
		layer := newBareLayer()
		c.conn.Conn = &recordingConn{}
		conn := must(layer.track(c.conn))
		if must(conn.Read(make([]byte, 1))); c.responded {
			must(conn.Write([]byte{1}))
		}
		if got := layer.hasRequestFromOther("b"); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

// Nobody would close it later, and the replica's end would wait for its request.
func TestConnectionThatOpensDuringTheEndIsClosed(t *testing.T) {
	layer, late := newBareLayer(), &recordingConn{}
	layer.closeConns()
	if _, err := layer.track(&layerConn{Conn: late, to: "b"}); !errors.Is(err, net.ErrClosed) || !late.closed {
		t.Errorf("%v; closed: %t", err, late.closed)
	}
}

func TestNoBytesAreReceivedWhileStorageHangs(t *testing.T) {
	conn := gatedConn{&recordingConn{}, func() error { return errStorageHangs }}
	if n, err := conn.Read(make([]byte, 8)); n != 0 || !errors.Is(err, errStorageHangs) {
		t.Errorf("%d bytes, %v", n, err)
	}
}

// occupiedStreams refuse a group's listener for raft.
type occupiedStreams struct{ engine.Streams }

func (s occupiedStreams) Listen(p engine.Plane, g engine.GroupIdentity) (engine.PeerListener, error) {
	if p == engine.PlaneRaft {
		return nil, syscall.EADDRINUSE
	}
	return s.Streams.Listen(p, g)
}

func TestStartFailsWithoutAListener(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		n := c.inMemory().Nodes[0]
		n.changeStreams(func(s engine.Streams) engine.Streams { return occupiedStreams{s} })
		if err := n.TryStart(); !errors.Is(err, syscall.EADDRINUSE) {
			t.Error(err)
		}
	})
}
