package discovery

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// movable is a name whose address a test changes.
type movable struct{ server atomic.Pointer[net.Resolver] }

func (m *movable) set(t *testing.T, ips ...string) { m.server.Store(nameServer(t, ips, nil, nil)) }

func (m *movable) resolver() *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
		return m.server.Load().Dial(ctx, network, addr)
	}}
}

// routed are sockets on loopback that reach only the hosts in a set, all of them on loopback too.
type routed struct {
	Sockets
	hosts *sync.Map
}

func routeBy(t *testing.T, c *Config, hosts *sync.Map) (port uint16) {
	sockets, at, err := listen(netip.MustParseAddr("127.0.0.1"), 0, log.New(io.Discard, "", 0))
	if err != nil {
		t.Fatal(err)
	}
	c.Bind = at.String()
	c.Listen = func(netip.AddrPort) (Sockets, error) { return routed{sockets, hosts}, nil }
	return at.Port()
}

func (r routed) route(addr string) (string, bool) {
	host, port, _ := net.SplitHostPort(addr)
	_, ok := r.hosts.Load(host)
	return "127.0.0.1:" + port, ok
}

func (r routed) WriteTo(b []byte, addr string) (time.Time, error) {
	if to, ok := r.route(addr); ok {
		return r.Sockets.WriteTo(b, to)
	}
	return time.Now(), nil
}

func (r routed) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if to, ok := r.route(addr); ok {
		return r.Sockets.Dial(ctx, to)
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: io.ErrClosedPipe}
}

func TestNodesFollowTheirNames(t *testing.T) {
	const before, after = "127.0.0.2", "127.0.0.3"
	for _, moving := range []int{1, 3} {
		t.Run(fmt.Sprint(moving, " of 3"), func(t *testing.T) {
			t.Parallel()
			var name movable
			var hosts sync.Map
			name.set(t, before)
			hosts.Store(before, true)
			hosts.Store("127.0.0.1", true)
			var pools []*Pool
			var join []string
			for i := range 3 {
				c := config(fmt.Sprint("n", i+1))
				c.Join, c.Resolver, c.ClientAddr = join, name.resolver(), ":7960"
				port := routeBy(t, &c, &hosts)
				if i < moving {
					c.Advertise = fmt.Sprint("nodes.example.:", port)
					join = append(join, c.Advertise)
				}
				pools = append(pools, start(t, c))
			}
			allAt := func(ip string) {
				for _, p := range pools {
					shows(t, p.cfg.Name+" has the nodes at "+ip, func() (bool, string) {
						all := p.Members()
						ok := len(all) == 3
						for i, m := range all {
							there := mustAddr(m.GossipAddr).Addr().String() == ip && m.PeerAddr == ip+":7950" && m.ClientAddr == ip+":7960"
							ok = ok && m.Status == Alive && there == (i < moving)
						}
						return ok, fmt.Sprintf("%+v", all)
					})
				}
			}
			allAt(before)
			hosts.Store(after, true)
			hosts.Delete(before)
			name.set(t, after)
			allAt(after)
			pools[2].Close()
			sees(t, pools[0], "n1=alive n2=alive n3=failed")
		})
	}
}

// The peer address follows its name at once. The gossip address stays while it works.
func TestNameChangesWhileTheOldAddressWorks(t *testing.T) {
	var name movable
	name.set(t, "127.0.0.2")
	var hosts sync.Map
	hosts.Store("127.0.0.1", true)
	hosts.Store("127.0.0.2", true)
	var pools []*Pool
	for _, node := range []string{"n1", "n2"} {
		c := patient(node, pools...)
		c.Resolver, c.Advertise, c.PeerAddr = name.resolver(), "nodes.example.", "nodes.example.:7950"
		routeBy(t, &c, &hosts)
		pools = append(pools, start(t, c))
	}
	sees(t, pools[0], "n1=alive n2=alive")
	name.set(t, "127.0.0.3") // which gossip does not reach
	shows(t, "the new peer address", func() (bool, string) {
		addr, _ := pools[0].PeerAddr(pools[1].cfg.ID)
		return addr == "127.0.0.3:7950", addr
	})
	if at := member(t, pools[1], "n2").GossipAddr; mustAddr(at).Addr().String() != "127.0.0.2" {
		t.Errorf("gossip has moved to %s", at)
	}
}
