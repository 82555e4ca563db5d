package compare

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/lab/topology"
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

func TestHomeFollowsTheClients(t *testing.T) {
	w := Work{Layout: twoAndASmallThird()}
	if got := w.home(); got != "west" {
		t.Errorf("with clients everywhere: %s", got)
	}
	w.Layout.Sites[0].ClientPercent = 70
	if got := w.home(); got != "east" || math.Abs(w.Layout.ShareOf("small")-0.15) > 1e-9 {
		t.Errorf("with most clients in east: %s; %s", got, w.Layout)
	}
}

// answering is a client that answers everything at once.
type answering struct{}

func (answering) Do(context.Context, Op) (Answer, error) { return Answer{}, nil }
func (answering) Close() error                           { return nil }

func TestSitesSendTheirShares(t *testing.T) {
	c := &spreadClient{sites: []topology.Clients{{Site: "a", Share: 0.7}, {Site: "b", Share: 0.2}, {Site: "c", Share: 0.1}}}
	c.clients = slices.Repeat([]Client{answering{}}, 3)
	sent := map[string]float64{}
	for range 100 {
		a, _ := c.Do(t.Context(), Op{})
		sent[a.site]++
	}
	for _, s := range c.sites {
		if math.Abs(sent[s.Site]-100*s.Share) > 1.5 {
			t.Errorf("of 100 operations: %v", sent)
		}
	}
}

func TestWindowHasTheOperationsThatWereDueInIt(t *testing.T) {
	from := time.Now()
	w := new(traffic).watch(from, time.Second)
	for _, ms := range []time.Duration{-1, 0, 999, 1000} {
		w.add(source{"a", true}, from.Add(ms*time.Millisecond), (ms+2)*time.Microsecond)
	}
	w.add(source{"b", false}, from, time.Hour)
	got := w.latencies([]topology.Clients{{Site: "a"}, {Site: "b"}})
	if a, b := got[0], got[1]; a.Writes.P50us != 2 || a.Writes.MaxUS != 1001 || a.Reads != nil || b.Writes != nil || b.Reads.P50us < latencyMaxUS {
		t.Errorf("%+v, %+v", a.Writes, b.Reads)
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
	if d := c.takes(); d < fixed || d > 15*time.Minute || !strings.Contains(c.announcement(), "about 11 minutes") {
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
