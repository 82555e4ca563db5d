package discovery

import (
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"
)

// TestDelay checks only that nothing arrives early, so a busy computer cannot fail it.
func TestDelay(t *testing.T) {
	var delay atomic.Int64
	c := config("n1")
	c.Delay = func(string) time.Duration { return time.Duration(delay.Load()) }
	from := start(t, c).transport
	to, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer to.Close()

	delay.Store(int64(50 * time.Millisecond))
	sent := time.Now()
	if _, err := from.WriteTo([]byte("hello"), to.LocalAddr().String()); err != nil {
		t.Fatal(err)
	}
	if _, _, err := to.ReadFrom(make([]byte, 1500)); err != nil || time.Since(sent) < 50*time.Millisecond {
		t.Errorf("the packet came after %s: %v", time.Since(sent), err)
	}

	delay.Store(int64(time.Hour))
	var failed net.Error
	if _, err := from.DialTimeout(start(t, config("n2")).gossipAddr(), 50*time.Millisecond); !errors.As(err, &failed) || !failed.Timeout() {
		t.Errorf("a stream to a node that is an hour away: %v", err)
	}
}
