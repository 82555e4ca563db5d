package client_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/server"
)

// inCluster is a node whose cluster's id begins with a given byte; 0 for no cluster.
type inCluster struct {
	service.Service
	id *atomic.Int32
}

func (n inCluster) Self() service.NodeInfo {
	info := n.Service.Self()
	info.Cluster = engine.UUID{byte(n.id.Load())}
	return info
}

func (n inCluster) Nodes(ctx context.Context) ([]service.NodeInfo, error) {
	nodes, err := n.Service.Nodes(ctx)
	for i := range nodes {
		nodes[i].Cluster = n.Self().Cluster
	}
	return nodes, err
}

// another starts a second cluster on the same network. The result "id" changes its id.
func (c *cluster) another(nodes int, first int32, token string) (_ *cluster, id *atomic.Int32) {
	id = new(atomic.Int32)
	id.Store(first)
	on := c.network
	on.listen = func(string) (net.Listener, error) { return c.listen("127.0.0.3:0") }
	return startOn(c.t, on, nodes, func(cfg *server.Config) { cfg.Service, cfg.AdminToken = inCluster{cfg.Service, id}, token }), id
}

func onlyFirst(cfg *client.Config) { cfg.Addresses = cfg.Addresses[:1] }

func mustWrite(t *testing.T, g *client.Group) {
	t.Helper()
	if _, err := g.ProposeWithoutSession(eventually.Context(t), kv.Put("k", nil, 0)); err != nil {
		t.Fatal(err)
	}
}

func TestLearnedAddressInAnotherCluster(t *testing.T) {
	for _, token := range []string{"", "the-token-of-the-others"} {
		inBubble(t, 3, func(t *testing.T, ours *cluster) {
			theirs, _ := ours.another(1, 1, token)
			defer theirs.Hang()() // so a request that gets there fails the test
			ours.Node(2).SetClientAddr(theirs.addrs()[0])
			ours.Lead(2)
			var backup bytes.Buffer
			for range 20 { // each client begins at a random node
				g := ours.group(onlyFirst)
				mustWrite(t, g)
				backup.Reset()
				if _, err := g.SaveSnapshot(eventually.Context(t), &backup); err != nil {
					t.Fatal(err)
				}
				if _, err := g.RestoreSnapshot(eventually.Context(t), &backup); err != nil {
					t.Fatal(err)
				}
			}
			if theirs.ports[0].relay.streams() == 0 {
				t.Error("no client has tried the address")
			}
		})
	}
}

func TestClientStaysWithItsCluster(t *testing.T) {
	inBubble(t, 2, func(t *testing.T, old *cluster) {
		fresh, _ := old.another(1, 1, "")
		old.Lead(0)
		var moved atomic.Bool
		connect := func() *client.Group {
			return old.group(func(cfg *client.Config) {
				onlyFirst(cfg)
				cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
					if moved.Load() && addr == old.addrs()[0] {
						addr = fresh.addrs()[0]
					}
					return old.dial(ctx, network, addr)
				}
			})
		}
		g := connect()
		mustWrite(t, g)
		moved.Store(true)
		old.ports[0].stop()
		old.ports[1].stop()
		time.Sleep(time.Second) // in the bubble: the client notices
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		_, err := g.Propose(ctx, kv.Put("k", nil, 0))
		if !errors.Is(err, client.ErrOtherCluster) || !strings.Contains(err.Error(), "restart this client") || fresh.Number() != 0 {
			t.Errorf("%v, and the new cluster has %d commands", err, fresh.Number())
		}
		mustWrite(t, connect())
	})
}

func TestConfiguredAddressesInTwoClusters(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, first *cluster) {
		one, _ := first.another(1, 1, "")
		other, _ := first.another(1, 2, "")
		g := one.group(func(cfg *client.Config) { cfg.Addresses = append(cfg.Addresses, other.addrs()...) })
		mustWrite(t, g)
		if one.Number() == 0 {
			one, other = other, one
		}
		one.ports[0].stop()
		time.Sleep(time.Second) // in the bubble: the client notices
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := g.Propose(ctx, kv.Put("k", nil, 0)); !errors.Is(err, client.ErrOtherCluster) || other.Number() != 0 {
			t.Errorf("%v, and the other cluster has %d commands", err, other.Number())
		}
	})
}

func TestClientThatConnectsBeforeItsClusterHasFormed(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, theirs *cluster) {
		ours, id := theirs.another(3, 0, "")
		ours.Node(2).SetClientAddr(theirs.addrs()[0])
		ours.Lead(2)
		g := ours.group(onlyFirst)
		mustWrite(t, g)
		id.Store(1)
		time.Sleep(time.Second) // in the bubble: more than PauseMax
		ours.ports[0].stop()
		if _, err := g.Propose(eventually.Context(t), kv.Put("k", nil, 0)); err != nil || theirs.Number() != 0 {
			t.Errorf("%v, and the other cluster has %d commands", err, theirs.Number())
		}
	})
}
