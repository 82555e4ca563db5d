package client

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
)

// Nothing answers here, so the second connection cannot have waited for the first.
func TestFirstCommandMakesBothConnectionsTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialed := make(chan net.Conn, 10)
		c, err := New(Config{Addresses: []string{"node:1"}, Dial: func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			dialed <- far
			return near, nil
		}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		go func() { _, _ = c.Group("g").Propose(t.Context(), nil) }()
		synctest.Wait()
		if len(dialed) != 2 {
			t.Errorf("%d connections", len(dialed))
		}
	})
}

func TestEarlyConnectionIsTakenOrClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, isTaken := range []bool{true, false} {
			near, far := net.Pipe()
			dials := 0
			d := earlyDialer{dial: func(context.Context, string, string) (net.Conn, error) {
				dials++
				return near, nil
			}}
			stop := d.start(t.Context(), "node:1")
			if isTaken {
				conn, _ := d.take(t.Context(), "tcp", "node:1")
				go func() { _, _ = conn.Write([]byte{1}) }()
			}
			stop()
			if _, err := far.Read(make([]byte, 1)); errors.Is(err, io.EOF) == isTaken || dials != 1 {
				t.Errorf("taken: %v; %d dials, and a read returns %v", isTaken, dials, err)
			}
		}
	})
}
