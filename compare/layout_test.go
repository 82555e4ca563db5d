package compare

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// layoutOf makes a layout from "east=2 west=2* office=0" and "east-west=12", in milliseconds. A star marks the standby.
// All sites have clients.
func layoutOf(sites, trips string) *Layout {
	l := &Layout{}
	for _, word := range strings.Fields(sites) {
		s := Site{Clients: true, Standby: strings.HasSuffix(word, "*")}
		_, _ = fmt.Sscan(strings.NewReplacer("=", " ", "*", "").Replace(word), &s.Name, &s.Nodes)
		l.Sites = append(l.Sites, s)
	}
	for _, word := range strings.Fields(trips) {
		var r RoundTrip
		_, _ = fmt.Sscan(strings.Replace(strings.Replace(word, "-", " ", 1), "=", " ", 1), &r.A, &r.B, &r.US)
		r.US *= 1000
		l.RoundTrips = append(l.RoundTrips, r)
	}
	return l
}

func twoAndASmallThird() *Layout {
	return layoutOf("east=2 west=2 small=1", "east-west=12 east-small=40 west-small=35")
}

func TestLeastLatencyOfALayout(t *testing.T) {
	equal := layoutOf("a=1 b=1 c=1", "a-b=20 a-c=20 b-c=20")
	standby := layoutOf("east=3 west=3* office=0", "east-east=1 east-west=30 east-office=5 west-office=28")
	for _, c := range []struct {
		what           string
		l              *Layout
		leader, client string
		want           [4]float64 // a write, and a linearizable, a leader's and a stale read
	}{
		{"equal distances", equal, "a", "a", [4]float64{20, 20, 0, 0}},
		{"a follower and the leader are enough for a read", equal, "a", "b", [4]float64{40, 20, 20, 0}},
		{"the nearest majority", twoAndASmallThird(), "east", "east", [4]float64{12, 12, 0, 0}},
		{"from the small site", twoAndASmallThird(), "east", "small", [4]float64{52, 40, 40, 0}},
		{"the small site leads", twoAndASmallThird(), "small", "west", [4]float64{70, 35, 35, 0}},
		{"a majority at home", layoutOf("a=2 b=1", "a-b=20"), "a", "a", [4]float64{0, 0, 0, 0}},
		{"half of the voters can read, but not write", layoutOf("a=2 b=2", "a-b=20"), "a", "a", [4]float64{20, 0, 0, 0}},
		{"nothing waits for a standby", standby, "east", "east", [4]float64{2, 1, 1, 1}},
		{"a standby answers only stale reads", standby, "east", "west", [4]float64{31, 30, 30, 0}},
		{"a site without nodes", standby, "east", "office", [4]float64{6, 5, 5, 5}},
		{"the way by the leader is shorter", layoutOf("a=1 b=1 x=0", "a-b=10 a-x=10 b-x=100"), "a", "x", [4]float64{20, 10, 10, 10}},
		{"also for a read", layoutOf("a=1 b=2 x=0", "a-b=10 a-x=10 b-x=100"), "a", "x", [4]float64{20, 20, 10, 10}},
		{"one node", layoutOf("a=1 x=0", "a-x=7"), "a", "x", [4]float64{7, 7, 7, 7}},
	} {
		got := [4]float64{c.l.leastWriteUS(c.leader, c.client) / 1000}
		for i, level := range []string{"linearizable", "leader", "stale"} {
			got[i+1] = c.l.leastReadUS(c.leader, c.client, level) / 1000
		}
		if got != c.want {
			t.Errorf("%s: %v ms, expected %v", c.what, got, c.want)
		}
	}
}

func TestHomeFollowsTheClients(t *testing.T) {
	l := twoAndASmallThird()
	if got := l.home(); got != "west" {
		t.Errorf("with clients everywhere: %s", got)
	}
	l.Sites[1].Clients, l.Sites[2].Clients = false, false
	if home, from := l.home(), l.survivor("east"); home != "east" || from != "west" || l.survivor("west") != "east" {
		t.Errorf("with clients in east: the home is %s, and its loss is watched from %s", home, from)
	}
}

func TestWhichLossesNeedAPerson(t *testing.T) {
	for sites, want := range map[string][]string{
		"a=2 b=2 c=1":  {"", "", ""},
		"a=1 b=1 c=1":  {"", "", ""},
		"a=2 b=1 x=0":  {"group recover", ""},
		"a=2 b=2":      {"group recover", "group recover"},
		"a=2 b=1 c=1":  {"group recover", "", ""},
		"a=3 b=3*":     {"take-over", ""},
		"a=2 b=1 c=3*": {"group recover", "", ""},
		"a=3":          {"backup"},
	} {
		w := Work{Layout: layoutOf(sites, "")}
		losses := w.Layout.Losses()
		if !slices.EqualFunc(losses, want, func(l Loss, word string) bool {
			return (l.Remedy == "") == (word == "") && strings.Contains(l.Remedy, word)
		}) {
			t.Errorf("%s: %q, expected %q", sites, losses, want)
		}
		for _, l := range losses {
			if tried := slices.Contains(w.trials([]string{loseSite}), trialNamed("lose-site "+l.Site)); tried != (l.Remedy == "") {
				t.Errorf("%s: the loss of %s is injected: %v", sites, l.Site, tried)
			}
		}
	}
}

func TestWrongLayouts(t *testing.T) {
	noClients, notANumber := layoutOf("a=3", ""), layoutOf("a=1 b=1", "a-b=1")
	noClients.Sites[0].Clients, notANumber.RoundTrips[0].US = false, math.NaN()
	for want, w := range map[string]Work{
		"no node votes":                 {Layout: &Layout{}},
		"named twice":                   {Layout: layoutOf("a=1 a=2", "")},
		`site "a/b"`:                    {Layout: layoutOf("a/b=1", "")},
		"has -1 nodes":                  {Layout: layoutOf("a=-1", "")},
		"at most 15":                    {Layout: layoutOf("a=8 b=8", "a-b=1")},
		"at most 6":                     {Layout: layoutOf("a=1 b=1 c=1 d=1 e=1 f=1 g=1", "")},
		"no more learners":              {Layout: layoutOf("a=1 b=2*", "a-b=1")},
		"standby b has no nodes":        {Layout: layoutOf("a=1 b=0*", "a-b=1")},
		"no site has clients":           {Layout: noClients},
		"no round trip between b and c": {Layout: layoutOf("a=1 b=1 c=1", "a-b=1 c-a=1")},
		"b-a is given twice":            {Layout: layoutOf("a=1 b=1", "a-b=1 b-a=1")},
		"not between two of the sites":  {Layout: layoutOf("a=1 b=1", "a-b=1 a-c=1")},
		"501ms for a-b":                 {Layout: layoutOf("a=1 b=1", "a-b=501")},
		"for a-b: expected 0 to":        {Layout: notANumber},
		"its own round trips":           {Layout: twoAndASmallThird(), RTTus: 1},
		"the sites have 5":              {Layout: twoAndASmallThird(), Nodes: 3},
		"at least 750ms":                {Layout: twoAndASmallThird(), RoundS: 0.5},
	} {
		if err := (Config{Work: w}).Check(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, expected %q", err, want)
		}
	}
	c := Config{Work: Work{Layout: twoAndASmallThird()}, Contestants: []Contestant{InProcess{Name: "x"}.Contestant()}}
	if err := c.fill(); err == nil || !strings.Contains(err.Error(), "as processes") {
		t.Errorf("a layout for a contestant that would ignore it: %v", err)
	}
}

// TestTimeOfAComparison: two sites and a small third, with the loss of each, fit into a quarter of an hour.
func TestTimeOfAComparison(t *testing.T) {
	c := Config{
		Work: Work{Layout: twoAndASmallThird()}, Faults: []string{loseSite}, EqualTimeouts: true,
		Contestants: []Contestant{Agents{Name: "a", Driver: "a"}.Contestant(), Agents{Name: "b", Driver: "b"}.Contestant()},
	}
	if err := c.fill(); err != nil {
		t.Fatal(err)
	}
	fixed := 2 * 3 * (3*5*time.Second + 2*3*(calmBefore+faultNamed(loseSite).hold+calmAfter))
	if d := c.takes(); d < fixed || d > 15*time.Minute || !strings.Contains(c.announcement(), "about 10 minutes") {
		t.Errorf("%s, of which %s are fixed: %s", d, fixed, c.announcement())
	}
}

func TestPausesAreSummed(t *testing.T) {
	for _, c := range []struct {
		fault     string
		writes    [][2]time.Duration // beginning and end in ms; the load ends at 9 s
		seconds   float64
		stoppedAt bool // at 8 s
	}{
		{"flap-leader", [][2]time.Duration{{1, 50}, {50, 2050}, {2050, 2100}, {2100, 8950}}, 8.85, true},
		{"flap-leader", [][2]time.Duration{{1, 50}}, 8.95, true},
		{"flap-leader", [][2]time.Duration{{1, 7500}, {7500, 8950}}, 8.95, false},
		{"narrow-leader", [][2]time.Duration{{1, 50}, {10, 2000}, {20, 7500}, {8900, 8950}}, 8.9, true},
	} {
		o := newObserver(nil, faultNamed(c.fault), Work{})
		o.markFault()
		at := func(ms time.Duration) time.Time { return o.faultAt.Add(ms * time.Millisecond) }
		for _, w := range c.writes {
			o.answered(at(w[0]), at(w[1]), true)
		}
		var r FaultRound
		r.FirstWriteS, _ = o.outage(at(9000))
		if r.Pauses = o.pauses; math.Abs(r.FirstWriteS-c.seconds) > 1e-6 || r.isStoppedAt(8) != c.stoppedAt {
			t.Errorf("%s, %v: %g s in %v", c.fault, c.writes, r.FirstWriteS, r.Pauses)
		}
	}
}

func TestSitesNeedTransfer(t *testing.T) {
	x := Agents{Name: "mine", Implementation: engine.Driver{Features: engine.Features{NoTransfer: true}}}.Contestant()
	for _, c := range []Config{{Work: Work{Layout: twoAndASmallThird()}}, {Faults: []string{"transfer"}}} {
		c.Contestants = []Contestant{x}
		if err := c.Check(); err == nil || !strings.Contains(err.Error(), "engine mine: it cannot transfer leadership") {
			t.Errorf("%+v: %v", c.Faults, err)
		}
	}
	oneSite := Config{Contestants: []Contestant{x}, Work: Work{Layout: layoutOf("east=3 west=3*", "east-west=30")}}
	if err := oneSite.Check(); err != nil {
		t.Errorf("with all voters in one site: %v", err)
	}
}
