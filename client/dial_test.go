package client

import (
	"context"
	"crypto/tls"
	"net"
	"testing"
	"time"
)

// When the context ends, the TLS handshake fails too. Whichever of the two is noticed
// first, dialDirect must return an error.
func TestDialTimeoutDuringHandshake(t *testing.T) {
	cfg := &Config{TLS: &tls.Config{ServerName: "node"}, Dial: func(context.Context, string, string) (net.Conn, error) {
		ours, _ := net.Pipe() // nobody answers
		return ours, nil
	}}
	for range 300 {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Microsecond)
		if _, err := dialDirect(ctx, cfg, "node:1", nil); err == nil {
			t.Error("a node that does not answer was reached")
		}
		cancel()
	}
}
