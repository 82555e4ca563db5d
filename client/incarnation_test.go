package client_test

import (
	"context"
	"iter"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
)

type recovered struct {
	service.Service
	incarnation *atomic.Uint32
}

func (n recovered) Incarnation() uint32 { return n.incarnation.Load() }

func TestOpenStreamsLeaveTheOldSite(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, old *cluster) {
		var incarnation atomic.Uint32
		on := old.network
		on.listen = func(string) (net.Listener, error) { return old.listen("127.0.0.3:0") }
		standby := startOn(t, on, 1, func(cfg *server.Config) { cfg.Service = recovered{cfg.Service, &incarnation} })
		c := old.client(func(cfg *client.Config) {
			cfg.Addresses = append(standby.addrs(), cfg.Addresses...)
			cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if addr == standby.addrs()[0] && incarnation.Load() == 0 {
					return nil, net.ErrClosed
				}
				return old.dial(ctx, network, addr)
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		brief, cancel := context.WithTimeout(ctx, 30*time.Second) // the watch is read after the tail
		defer cancel()
		g := c.Group(servertest.GroupName)
		mustWrite(t, g)
		tail, stopTail := iter.Pull2(g.Tail(brief, 1))
		defer stopTail()
		watch, stopWatch := iter.Pull2(g.KV().WatchPrefix(ctx, "", client.WatchOptions{}))
		defer stopWatch()
		_, _, _ = tail()
		_, _, _ = watch()

		incarnation.Store(1)
		if _, err := c.Status(ctx); err != nil {
			t.Fatal(err)
		}
		if mustWrite(t, g); old.Number() != 1 {
			t.Fatal(mark.Unsafe + "a command has gone to the old site")
		}
		mustWrite(t, old.group(nil))
		if _, err, _ := tail(); err == nil {
			t.Error(mark.Unsafe + "the tail has a command of the old site")
		}
		for change, err, _ := watch(); err == nil; change, err, _ = watch() {
			if change.Kind != kv.Progress {
				t.Fatal(mark.Unsafe + "the watch has a change of the old site")
			}
		}
	})
}

func TestListOfNodesFollowsTheCluster(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *cluster) {
		c.Node(2).SetClientAddr("127.0.0.9:1")
		g := c.group(onlyFirst)
		mustWrite(t, g)
		time.Sleep(time.Second) // in the bubble
		c.Node(2).SetClientAddr(c.addrs()[2])
		time.Sleep(30 * time.Second)
		if n := client.Known(g); n != 3 {
			t.Errorf("the client knows %d nodes", n)
		}
		c.Lead(2)
		c.ports[0].stop()
		c.ports[1].stop()
		if _, err := g.Propose(eventually.Context(t), kv.Put("k", nil, 0)); err != nil {
			t.Error(err)
		}
	})
}
