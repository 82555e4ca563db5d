package streamnet_test

import (
	"bytes"
	"errors"
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/streamnet"
)

type tryWriter interface {
	TryWriteBuffers(*net.Buffers) (bool, error)
	WriteBuffers(*net.Buffers) (int64, error)
}

// If the connection is full, TryWriteBuffers leaves the remaining bytes in the caller's
// buffers. No byte is lost or sent twice.
func TestTryWriteDoesNotBlock(t *testing.T) {
	w := newWorld(t, nil)
	a, b := w.node("a"), w.node("b")
	l := listen(t, b, engine.PlaneVSR, engine.GroupIdentity{})
	out, in := link(t, a, "b", l, engine.PlaneVSR, engine.GroupIdentity{})
	c := out.(tryWriter)
	piece := bytes.Repeat([]byte("0123456789abcdef"), 1<<12)
	var sent []byte
	var left net.Buffers
	for len(left) == 0 { // until the connection is full
		left = net.Buffers{slices.Clone(piece), {'-'}, slices.Clone(piece)}
		sent = append(append(append(sent, piece...), '-'), piece...)
		if ok, err := c.TryWriteBuffers(&left); !ok || err != nil {
			t.Fatal(ok, err)
		}
	}
	got := make([]byte, len(sent))
	done := make(chan error, 1)
	go func() {
		_, err := io.ReadFull(in, got)
		done <- err
	}()
	if _, err := c.WriteBuffers(&left); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil || !bytes.Equal(got, sent) {
		t.Errorf("%v; did all bytes arrive unchanged: %v", err, bytes.Equal(got, sent))
	}
	in.Close()
	for { // the other end is closed, which may be noticed only at a later write
		left = net.Buffers{piece}
		if ok, err := c.TryWriteBuffers(&left); !ok {
			t.Fatal("not supported any more")
		} else if err != nil {
			break
		}
	}
}

// With Faults, every byte must go through the code that injects the faults, so
// TryWriteBuffers and ReadEach are not supported.
func TestTryWriteIsUnsupportedWithFaults(t *testing.T) {
	w := newWorld(t, nil)
	a, b := w.node("a", func(c *streamnet.Config) { c.Faults = streamnet.NewFaults() }), w.node("b")
	l := listen(t, b, engine.PlaneVSR, engine.GroupIdentity{})
	out, _ := link(t, a, "b", l, engine.PlaneVSR, engine.GroupIdentity{})
	left := net.Buffers{[]byte("x")}
	if ok, err := out.(tryWriter).TryWriteBuffers(&left); ok || err != nil || len(left) != 1 {
		t.Error(ok, err, left)
	}
	if err := out.(eachReader).ReadEach(make([]byte, 1), nil); err != nil {
		t.Error(err)
	}
}

type eachReader interface {
	ReadEach(buf []byte, got func(n int) (more bool)) error
}

// plainLink returns both ends of a TCP connection without TLS and Faults, and the node that reads.
func plainLink(t *testing.T) (out, in net.Conn, reader *testNode) {
	w := newWorld(t, nil)
	a, b := w.node("a"), w.node("b")
	out, in = link(t, a, "b", listen(t, b, engine.PlaneVSR, engine.GroupIdentity{}), engine.PlaneVSR, engine.GroupIdentity{})
	return out, in, b
}

// readEach calls ReadEach in a new goroutine. The channel gets its result.
func readEach(c net.Conn, size int, got func([]byte) (more bool)) <-chan error {
	buf, ended := make([]byte, size), make(chan error, 1)
	go func() { ended <- c.(eachReader).ReadEach(buf, func(n int) bool { return got(buf[:n]) }) }()
	return ended
}

// ReadEach misses no bytes: neither those that arrive while its function runs, nor those that did not fit
// into the buffer. Read can continue after it.
func TestReadEach(t *testing.T) {
	out, in, _ := plainLink(t)
	pieces := []string{"longer than the buffer", "a", "exactly8", "b", "last"}
	var got []byte
	sent := 0
	sendNext := func() {
		n, err := io.WriteString(out, pieces[0])
		if err != nil {
			t.Error(err)
		}
		sent, pieces = sent+n, pieces[1:]
	}
	sendNext()
	err := <-readEach(in, 8, func(b []byte) bool {
		if got = append(got, b...); len(got) == sent {
			sendNext()
		}
		return len(pieces) > 0
	})
	if string(got) != "longer than the bufferaexactly8b" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
	receive(t, in, "last")
	out.Close()
	if err := <-readEach(in, 8, nil); err != io.EOF { //nolint:errorlint // callers may compare
		t.Errorf("at the end: %v", err)
	}
}

// If the end of the connection arrives together with the last bytes, a write makes ReadEach notice it.
func TestWriteEndsReadEach(t *testing.T) {
	out, in, _ := plainLink(t)
	if _, err := io.WriteString(out, "bye"); err != nil {
		t.Fatal(err)
	}
	out.Close()
	err := <-readEach(in, 8, func([]byte) bool {
		_, _ = io.WriteString(in, "answer")
		return true
	})
	if err == nil {
		t.Error("no error")
	}
}

// Close does not wait for the function of ReadEach, which may hang or be the caller. The other side
// notices the end at once.
func TestCloseDuringReadEach(t *testing.T) {
	for name, closeIt := range map[string]func(in net.Conn, reader *testNode) error{
		"connection": func(in net.Conn, _ *testNode) error { return in.Close() },
		"node":       func(_ net.Conn, reader *testNode) error { return reader.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			out, in, reader := plainLink(t)
			if _, err := io.WriteString(out, "a"); err != nil {
				t.Fatal(err)
			}
			err := <-readEach(in, 8, func([]byte) bool {
				if err := closeIt(in, reader); err != nil {
					t.Error(err)
				}
				if n, err := out.Read(make([]byte, 1)); err == nil {
					t.Errorf("the other side has read %d bytes", n)
				}
				return true
			})
			if !errors.Is(err, net.ErrClosed) {
				t.Errorf("ReadEach returned %v", err)
			}
			if err := in.SetDeadline(time.Time{}); !errors.Is(err, net.ErrClosed) {
				t.Errorf("the socket was not released: %v", err)
			}
		})
	}
}

// Close ends a ReadEach that waits for bytes.
func TestCloseEndsReadEach(t *testing.T) {
	out, in, _ := plainLink(t)
	begun := make(chan struct{})
	ended := readEach(in, 8, func([]byte) bool { close(begun); return true })
	if _, err := io.WriteString(out, "a"); err != nil {
		t.Fatal(err)
	}
	<-begun
	in.Close()
	if err := <-ended; !errors.Is(err, net.ErrClosed) {
		t.Errorf("ReadEach returned %v", err)
	}
}
