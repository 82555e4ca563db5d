package discovery

import (
	"fmt"
	"net/netip"
	"testing"
	"time"
)

// Only the search can bring the old and the new nodes together here, and its usual pause never ends.
func TestRemainingNodesFindTheReplacementsOfAllSeeds(t *testing.T) {
	cluster := testID(9)
	member := func(c Config) *Pool {
		c.Timing.JoinSteady, c.Timing.PushPullInterval, c.Timing.ProbeInterval = never, never, never
		p := start(t, c)
		if err := p.SetMeta(func(m *Meta) { m.Cluster, m.Agreement = cluster, Agreement{Phase: PhaseFormed, Cluster: cluster} }); err != nil {
			t.Fatal(err)
		}
		return p
	}
	seed := member(patient("seed"))
	a := member(patient("a", seed))
	b := member(patient("b", seed))
	for _, p := range []*Pool{a, b} {
		sees(t, p, "a=alive b=alive seed=alive")
		shows(t, "its search rests", func() (bool, string) {
			s := p.JoinStatus()
			return time.Until(s.Next) > time.Hour, fmt.Sprint(s)
		})
	}
	if err := seed.Leave(t.Context()); err != nil {
		t.Fatal(err)
	}
	seed.Close()
	shows(t, "it has missed the seed", func() (bool, string) { return a.isSeedless(), view(a) })

	c := patient("replacement")
	c.Bind = seed.gossipAddr()
	boot, err := StartBootstrap(BootstrapConfig{
		Pool: start(t, c), ID: c.ID, Dir: t.TempDir(), Expect: 3, Form: new(acted).form, Join: new(acted).join,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer boot.Close()
	if got := done(t, boot).Cluster; got != cluster {
		t.Errorf("it belongs to cluster %s", got)
	}
}

func TestFounderWaitsToBeFound(t *testing.T) {
	config := BootstrapConfig{Settle: 2 * time.Second, FoundWithin: time.Second / 2}
	for _, c := range []struct {
		age, settled time.Duration
		isEverybody  bool
		want         time.Duration
	}{
		{100 * time.Millisecond, 0, true, 400 * time.Millisecond},
		{time.Second / 2, 0, true, 0},
		{time.Minute, time.Second, false, time.Second},
	} {
		if got := config.waitToPrepare(c.age, c.settled, c.isEverybody); got != c.want {
			t.Errorf("%+v: it waits for %v", c, got)
		}
	}
}

func TestWhenAllSeedsAreDead(t *testing.T) {
	const left, alive = "192.0.2.1:7946", "192.0.2.2:7946"
	tries := []JoinTry{{Addr: "a", Err: "refused"}, {Addr: "b", OK: true}, {Addr: left, OK: true}, {Addr: alive, Err: "timeout"}}
	members := []record{{addr: netip.MustParseAddrPort(left), status: Left}, {addr: netip.MustParseAddrPort(alive), status: Alive}}
	for _, c := range []struct {
		listing listing
		want    bool
	}{
		{listing{others: []string{"a"}}, true},
		{listing{hasFailure: true}, true},
		{listing{others: []string{"a", "b"}}, false},
		{listing{others: []string{"a", alive}}, false},
		{listing{others: []string{"a", left}}, true},
		{listing{others: []string{"a"}, hasSelf: true}, false},
		{listing{others: []string{"a"}, hasFailedSource: true}, false},
		{listing{}, false},
	} {
		if got := c.listing.isDead(tries, members); got != c.want {
			t.Errorf("%+v: %v", c.listing, got)
		}
	}
}
