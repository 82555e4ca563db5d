package streamnet_test

import (
	"bytes"
	"io"
	"net"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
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
// TryWriteBuffers is not supported.
func TestTryWriteIsUnsupportedWithFaults(t *testing.T) {
	w := newWorld(t, nil)
	a, b := w.node("a", func(c *streamnet.Config) { c.Faults = streamnet.NewFaults() }), w.node("b")
	l := listen(t, b, engine.PlaneVSR, engine.GroupIdentity{})
	out, _ := link(t, a, "b", l, engine.PlaneVSR, engine.GroupIdentity{})
	left := net.Buffers{[]byte("x")}
	if ok, err := out.(tryWriter).TryWriteBuffers(&left); ok || err != nil || len(left) != 1 {
		t.Error(ok, err, left)
	}
}
