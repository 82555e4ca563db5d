package client_test

import (
	"bytes"
	"context"
	"net"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/kv"
)

// withoutFrames is a connection that hides the client's header Diarchy-Frames from the node. The
// node then uses gRPC.
type withoutFrames struct {
	net.Conn
	hidden chan<- bool
}

func (c withoutFrames) Write(b []byte) (int, error) {
	if changed := bytes.Replace(b, []byte("Diarchy-Frames"), []byte("Diarchy-Ignore"), 1); !bytes.Equal(changed, b) {
		c.hidden <- true
		b = changed
	}
	return c.Conn.Write(b)
}

func TestNodeWithoutFrames(t *testing.T) {
	hidden := make(chan bool, 10)
	g := start(t, 1, nil).group(func(cfg *client.Config) {
		cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return withoutFrames{conn, hidden}, err
		}
	})
	ctx := within(t, 20*time.Second)
	if _, err := g.Propose(ctx, kv.Put("k", []byte("v"), 0)); err != nil {
		t.Fatal(err)
	}
	a, err := g.Query(ctx, kv.GetQuery("k"), client.ReadOptions{})
	if item, found, _ := kv.DecodeItem(a.Value); err != nil || !found || string(item.Value) != "v" {
		t.Errorf("%v, %v", item, err)
	}
	<-hidden
}

// slowConn sends long messages as slowly as a poor network.
type slowConn struct{ net.Conn }

func (c slowConn) Write(b []byte) (n int, err error) {
	const part = 64 << 10
	for len(b)-n > part && err == nil {
		time.Sleep(100 * time.Millisecond)
		var m int
		m, err = c.Conn.Write(b[n : n+part])
		n += m
	}
	if err != nil {
		return n, err
	}
	m, err := c.Conn.Write(b[n:])
	return n + m, err
}

// A command takes longer to arrive than DeadAfter. The client must not regard the node as silent
// in the meantime. Otherwise the client would close the connection, and each retry would end in
// the same way.
func TestLongCommandOverASlowNetwork(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		g := c.group(func(cfg *client.Config) {
			cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := c.dial(ctx, network, addr)
				return slowConn{conn}, err
			}
		})
		if _, err := g.Propose(within(t, 20*time.Second), kv.Put("k", make([]byte, 1_000_000), 0)); err != nil {
			t.Fatal(err)
		}
	})
}
