package discovery

import (
	"fmt"
	"io"
	"log"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// packetless sockets lose every packet. Their connections work.
type packetless struct{ Sockets }

func (packetless) WriteTo([]byte, string) (time.Time, error) { return time.Now(), nil }

const never = 1000 * time.Hour

func withoutPackets(t *testing.T, c Config) Config {
	sockets, at, err := listen(netip.MustParseAddr("127.0.0.1"), 0, log.New(io.Discard, "", 0))
	if err != nil {
		t.Fatal(err)
	}
	c.Bind, c.Listen = at.String(), func(netip.AddrPort) (Sockets, error) { return packetless{sockets}, nil }
	c.Timing.ProbeInterval, c.Timing.PushPullInterval, c.Timing.JoinSteady = never, never, never
	return c
}

func TestPromisesReachTheFoundersWithoutGossip(t *testing.T) {
	var pools []*Pool
	for i := range 2 {
		c := withoutPackets(t, patient(fmt.Sprint("n", i), pools...))
		c.Timing.JoinMin, c.Timing.JoinMax = never, never
		pools = append(pools, start(t, c))
	}
	shows(t, "they have met", func() (bool, string) { return pools[0].aliveOthers() == 1, "" })
	set := uuids(t, sortedIDs(pools...))
	for _, a := range []Agreement{{Phase: PhasePrepared, Set: set}, {Phase: PhaseReady, Set: set}, {Phase: PhaseFormed, Cluster: clusterOfSet(set)}} {
		if err := pools[0].SetMeta(func(m *Meta) { m.Expect, m.Agreement, m.Cluster = 2, a, a.Cluster }); err != nil {
			t.Fatal(err)
		}
		shows(t, "the other sees "+a.Phase.String(), func() (bool, string) {
			members := pools[1].Members()
			return slices.ContainsFunc(members, func(m Member) bool { return m.Meta.Agreement.equal(a) }), fmt.Sprint(members)
		})
	}
}

func TestFoundersWhoListEachOtherDoNotWaitForMore(t *testing.T) {
	var configs []Config
	var addrs []string
	for i := range 3 {
		configs = append(configs, withoutPackets(t, patient(fmt.Sprint("n", i))))
		addrs = append(addrs, configs[i].Bind)
	}
	var all []*Bootstrapper
	for _, c := range configs {
		c.Join = addrs
		p, a := start(t, c), new(acted)
		b, err := StartBootstrap(BootstrapConfig{Pool: p, ID: c.ID, Dir: t.TempDir(), Expect: 3, Settle: never, Listed: p.Listed, Form: a.form, Join: a.join})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(b.Close)
		all = append(all, b)
	}
	for _, b := range all {
		done(t, b)
	}
}

func TestWhoMayStillCome(t *testing.T) {
	set := []engine.UUID{testID(1), testID(2), testID(3)}
	b, c, d := sighting{ID: testID(2), Addr: "b"}, sighting{ID: testID(3), Addr: "c"}, sighting{ID: testID(4), Addr: "d"}
	if !isEverybody(set, []sighting{c, b}, []string{"b", "c"}) {
		t.Error("all are there")
	}
	for who, isDone := range map[string]bool{
		"one that is listed":         isEverybody(set, []sighting{b, c}, []string{"b", "c", "d"}),
		"one that is seen":           isEverybody(set, []sighting{b, c, d}, []string{"b", "c", "d"}),
		"any who know a seed":        isEverybody(set, []sighting{b, c}, []string{"b"}),
		"any of a source that fails": isEverybody(set, []sighting{b, c}, nil),
		"any, for a node alone":      isEverybody(set[:1], nil, nil),
	} {
		if isDone {
			t.Errorf("it does not wait for %s", who)
		}
	}
}

func TestBootstrapDoesNotDependOnGossipPackets(t *testing.T) {
	const nodes = 3
	var pools []*Pool
	var all []*Bootstrapper
	for i := range nodes {
		pools = append(pools, start(t, withoutPackets(t, patient(fmt.Sprint("n", i), pools...))))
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
