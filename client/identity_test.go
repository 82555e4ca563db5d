package client_test

import (
	"bytes"
	"context"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/server/servertest"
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

func TestClientFollowsItsConfiguredAddressIntoANewCluster(t *testing.T) {
	t.Run("the leader's address is learned", func(t *testing.T) { followIntoANewCluster(t, 1) })
	t.Run("the leader's address is configured", func(t *testing.T) { followIntoANewCluster(t, 2) })
}

func followIntoANewCluster(t *testing.T, configured int) {
	inBubble(t, 2, func(t *testing.T, old *cluster) {
		fresh, _ := old.another(2, 1, "")
		old.Lead(1)
		fresh.Lead(1)
		var moved atomic.Bool
		c := old.client(func(cfg *client.Config) {
			cfg.Addresses = cfg.Addresses[:configured]
			cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if i := slices.Index(old.addrs()[:configured], addr); moved.Load() && i >= 0 {
					addr = fresh.addrs()[i]
				}
				return old.dial(ctx, network, addr)
			}
		})
		g := c.Group(servertest.GroupName)
		mustWrite(t, g)
		moved.Store(true)
		old.ports[0].relay.cut()
		eventually.True(t, "the client connects again", func() bool { return c.Connect(t.Context()) == nil && fresh.ports[0].relay.streams() > 0 })
		mustWrite(t, g) // the old leader still runs
		eventually.True(t, "the client knows the new leader", func() bool { mustWrite(t, g); return fresh.ports[1].relay.streams() > 0 })
		if old.Number() != 1 {
			t.Errorf("the old cluster has %d commands", old.Number())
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
