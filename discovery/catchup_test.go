package discovery

import (
	"fmt"
	"io"
	"log"
	"net/netip"
	"testing"
	"time"
)

// packetless sockets lose every packet. Their connections work.
type packetless struct{ Sockets }

func (packetless) WriteTo([]byte, string) (time.Time, error) { return time.Now(), nil }

func TestBootstrapDoesNotDependOnGossipPackets(t *testing.T) {
	const nodes = 3
	var pools []*Pool
	var all []*Bootstrapper
	for i := range nodes {
		sockets, at, err := listen(netip.MustParseAddr("127.0.0.1"), 0, log.New(io.Discard, "", 0))
		if err != nil {
			t.Fatal(err)
		}
		c := patient(fmt.Sprint("n", i), pools...)
		c.Bind, c.Listen = at.String(), func(netip.AddrPort) (Sockets, error) { return packetless{sockets}, nil }
		const never = 1000 * time.Hour
		c.Timing.ProbeInterval, c.Timing.PushPullInterval, c.Timing.JoinSteady = never, never, never
		pools = append(pools, start(t, c))
		b, _ := bootstrap(t, pools[i], t.TempDir(), nodes)
		all = append(all, b)
	}
	want := clusterOfSet(uuids(t, sortedIDs(pools...)))
	for _, b := range all {
		if got := done(t, b).Cluster; got != want {
			t.Errorf("a node is in cluster %s, expected %s", got, want)
		}
	}
}
