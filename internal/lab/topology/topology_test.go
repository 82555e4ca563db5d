package topology

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
)

// of makes a topology from the voters' sites and "east-west=12". A star marks a learner.
func of(replicas, trips string, clients ...Clients) Topology {
	rtts := map[[2]string]float64{}
	for word := range strings.FieldsSeq(trips) {
		var a, b string
		var us float64
		_, _ = fmt.Sscan(strings.NewReplacer("-", " ", "=", " ").Replace(word), &a, &b, &us)
		rtts[[2]string{a, b}], rtts[[2]string{b, a}] = us, us
	}
	t := Topology{Clients: clients, RTT: func(a, b string) float64 { return rtts[[2]string{a, b}] }}
	for word := range strings.FieldsSeq(replicas) {
		if site, learns := strings.CutSuffix(word, "*"); learns {
			t.Learners = append(t.Learners, site)
		} else {
			t.Voters = append(t.Voters, site)
		}
	}
	return t
}

func TestLeastLatency(t *testing.T) {
	equal := of("a b c", "a-b=20 a-c=20 b-c=20")
	five := of("east east west west small", "east-west=12 east-small=40 west-small=35")
	standby := of("east east east west* west* west*", "east-east=1 east-west=30 east-office=5 west-office=28")
	for _, c := range []struct {
		what           string
		in             Topology
		leader, client string
		want           [4]float64 // a write, and a linearizable, a leader's and a stale read
	}{
		{"equal distances", equal, "a", "a", [4]float64{20, 20, 0, 0}},
		{"a follower and the leader are enough for a read", equal, "a", "b", [4]float64{40, 20, 20, 0}},
		{"the nearest majority", five, "east", "east", [4]float64{12, 12, 0, 0}},
		{"from the small site", five, "east", "small", [4]float64{52, 40, 40, 0}},
		{"the small site leads", five, "small", "west", [4]float64{70, 35, 35, 0}},
		{"a majority at home", of("a a b", "a-b=20"), "a", "a", [4]float64{0, 0, 0, 0}},
		{"half of the voters can read, but not write", of("a a b b", "a-b=20"), "a", "a", [4]float64{20, 0, 0, 0}},
		{"nothing waits for a standby", standby, "east", "east", [4]float64{2, 1, 1, 1}},
		{"a standby answers only stale reads", standby, "east", "west", [4]float64{31, 30, 30, 0}},
		{"a site without nodes", standby, "east", "office", [4]float64{6, 5, 5, 5}},
		{"the way by the leader is shorter", of("a b", "a-b=10 a-x=10 b-x=100"), "a", "x", [4]float64{20, 10, 10, 10}},
		{"also for a read", of("a b b", "a-b=10 a-x=10 b-x=100"), "a", "x", [4]float64{20, 20, 10, 10}},
		{"one node", of("a", "a-x=7"), "a", "x", [4]float64{7, 7, 7, 7}},
		{"a lost site still counts for the quorum", five.Without("west"), "east", "east", [4]float64{40, 40, 0, 0}},
		{"so does a slow follower", five.WithoutVoter("east").WithoutVoter("west"), "east", "east", [4]float64{40, 40, 0, 0}},
		{"no quorum", equal.Without("b").Without("c"), "a", "a", [4]float64{math.Inf(1), math.Inf(1), 0, 0}},
	} {
		got := [4]float64{c.in.Write(c.leader, c.client)}
		for i, level := range []string{"linearizable", "leader", "stale"} {
			got[i+1] = c.in.Read(c.leader, c.client, level)
		}
		if got != c.want {
			t.Errorf("%s: %v, expected %v", c.what, got, c.want)
		}
	}
}

func TestBestPlaceFollowsClientsAndMix(t *testing.T) {
	const trips = "east-west=60 east-eu=80 west-eu=140 east-office=100 west-office=100 eu-office=100"
	for _, c := range []struct {
		clients []Clients
		reads   float64
		leader  string
		us      float64
	}{
		{[]Clients{{"east", 0.5}, {"eu", 0.5}}, 0, "east", 100},
		{[]Clients{{"east", 0.25}, {"eu", 0.75}}, 0, "eu", 100},
		{[]Clients{{"east", 0.25}, {"eu", 0.75}}, 1, "east", 75},
		{[]Clients{{"office", 1}}, 1, "east", 160}, // forwarded
	} {
		if leader, us := of("east west eu", trips, c.clients...).Best(Mix{Reads: c.reads}); leader != c.leader || us != c.us {
			t.Errorf("%v, %g reads: %g in %s", c.clients, c.reads, us, leader)
		}
	}
}

func TestClientsOfALostSite(t *testing.T) {
	all := of("a b c", "", Clients{"a", 0.5}, Clients{"b", 0.375}, Clients{"c", 0.125})
	if got := all.Without("a").Clients; !slices.Equal(got, []Clients{{"b", 0.75}, {"c", 0.25}}) || all.Clients[1].Share != 0.375 {
		t.Errorf("%v are left of %v", got, all.Clients)
	}
	if got := of("a b c", "", Clients{"a", 1}).Without("a").Clients; !slices.Equal(got, []Clients{{"b", 1}}) {
		t.Errorf("without the only site that has clients: %v", got)
	}
}

func TestSpreads(t *testing.T) {
	var got []string
	for _, s := range of("a a b x*", "").Spreads(3) {
		got = append(got, strings.Join(s.Voters, ""))
	}
	if !slices.Equal(got, []string{"aaa", "aab", "abb", "bbb"}) {
		t.Error(got)
	}
}
