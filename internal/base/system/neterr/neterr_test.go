package neterr

import (
	"errors"
	"net"
	"syscall"
	"testing"
)

func TestErrorsOfRealSockets(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, err = net.Listen("tcp", l.Addr().String())
	if !Is(err, syscall.EADDRINUSE) || Is(err, syscall.ECONNREFUSED) || !Mentions(errors.New(err.Error()), syscall.EADDRINUSE) {
		t.Errorf("a port that is in use: %v", err)
	}

	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	// This process holds the connection's own port, and does not listen on it.
	if _, err := net.Dial("tcp", conn.LocalAddr().String()); !Is(err, syscall.EPIPE, syscall.ECONNREFUSED) {
		t.Errorf("a port without a listener: %v", err)
	}
}
