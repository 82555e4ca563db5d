package vsrengine

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// slowLink limits the rate at which a node receives, on all its connections together.
type slowLink struct {
	engine.Streams
	perSecond int

	mu   sync.Mutex
	free time.Time
}

func (l *slowLink) Dial(ctx context.Context, to engine.NodeID, p engine.Plane, g engine.GroupIdentity) (net.Conn, error) {
	c, err := l.Streams.Dial(ctx, to, p, g)
	if err != nil {
		return nil, err
	}
	return slowConn{c, l, to}, nil
}

func (l *slowLink) Listen(p engine.Plane, g engine.GroupIdentity) (engine.PeerListener, error) {
	inner, err := l.Streams.Listen(p, g)
	return slowListener{inner, l}, err
}

type slowListener struct {
	engine.PeerListener
	link *slowLink
}

func (l slowListener) Accept() (engine.PeerConn, error) {
	c, err := l.PeerListener.Accept()
	if err != nil {
		return nil, err
	}
	return slowConn{c, l.link, c.From()}, nil
}

type slowConn struct {
	net.Conn
	link *slowLink
	from engine.NodeID
}

func (c slowConn) From() engine.NodeID { return c.from }

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 8<<10)])
	l := c.link
	l.mu.Lock()
	if now := time.Now(); l.free.Before(now) {
		l.free = now
	}
	l.free = l.free.Add(time.Duration(n) * time.Second / time.Duration(l.perSecond))
	wait := time.Until(l.free)
	l.mu.Unlock()
	time.Sleep(wait) // virtual time
	return n, err
}

// TestCatchUpOverSlowLink_extended: the writes take 70 % of a replica's link, one answer takes longer than
// any timeout, and the others take many snapshots during a transfer. One snapshot must be enough (D26).
func TestCatchUpOverSlowLink_extended(t *testing.T) {
	for _, durability := range []string{"disk", "memory"} {
		for _, command := range []int{2 << 10, 72 << 10, 900 << 10} {
			t.Run(fmt.Sprintf("%s/%dKiB", durability, command>>10), func(t *testing.T) {
				if command != 72<<10 {
					onlyMeasures(t)
				}
				bubble(t, 3, func(t *testing.T, c *cluster) {
					for _, n := range c.Nodes {
						n.Config.Durability = durability
					}
					catchUp(t, c, command)
				})
			})
		}
	}
}

func catchUp(t *testing.T, c *cluster, command int) {
	const link, writes, state, roundsMax = 1 << 20, 700 << 10, 4 << 20, 200
	f, _ := c.startedFollower()
	l := c.Leader(c.Others(f)...)
	payload, data := strings.Repeat("s", state), strings.Repeat("c", command)
	pace := time.NewTicker(time.Second * time.Duration(command) / writes)
	defer pace.Stop()
	// A round takes about a second. It reports whether the replica needs no more than the newest Prepares.
	round := func() (caughtUp bool) {
		for range max(1, writes/command) {
			<-pace.C
			caughtUp = f.Host.Through()+1+engine.Position(writes/command/20) >= l.Host.Through()
			l.Write(data)
		}
		l.Snapshot(payload)
		return caughtUp
	}
	for range 12 / min(4, max(1, writes/command)) {
		round()
	}
	slow, open := &slowLink{perSecond: link}, f.New
	f.New = func(conf engine.Config) (*replica, error) {
		slow.Streams, conf.Streams = conf.Streams, slow
		return open(conf)
	}
	f.Start()
	rounds := 0
	for ; rounds < roundsMax && !round(); rounds++ {
	}
	t.Logf("%d rounds", rounds)
	for range 3 {
		round()
	}
	if installs := f.Host.Installs(); !round() || len(installs) != 1 {
		t.Errorf("it has %d of %d commands, from the snapshots at %v", f.Host.Through(), l.Host.Through(), installs)
	}
	c.Until("the leader has only two snapshots", func() bool {
		names, _ := l.fs.ReadDir("replica/snap")
		return len(names) == 2
	})
}
