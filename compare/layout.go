package compare

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

// Layout says where the nodes and the clients are. Each site is one zone. Only [Agents] can run on a layout.
type Layout struct {
	Sites []Site `json:"sites"`
	// RoundTrips has one element for each pair of sites. Within a site the round trip is 0, unless an element
	// names that site twice.
	RoundTrips []RoundTrip `json:"round_trips"`
}

// Site is a place that fails as a whole.
type Site struct {
	Name string `json:"name"`
	// Nodes may be 0 for a site that has only clients. Each node has a replica of the group.
	Nodes int `json:"nodes"`
	// Clients is true if clients are there. At least one site must have some.
	Clients bool `json:"clients,omitempty"`
	// ClientPercent is their percentage of all operations. The sites with clients for which it is 0 share the rest equally.
	ClientPercent float64 `json:"client_percent,omitempty"`
	// Standby is true if the site's replicas are learners. All other replicas vote.
	Standby bool `json:"standby,omitempty"`
}

// RoundTrip is the distance between two sites, in either direction.
type RoundTrip struct {
	A  string  `json:"a"`
	B  string  `json:"b"`
	US float64 `json:"us"`
}

// Bounds of a layout. The time of a comparison grows with the sites, and all nodes share one computer.
const sitesMax, layoutNodesMax = 6, 15

// RTTus returns the round trip between two sites.
func (l *Layout) RTTus(a, b string) float64 {
	if i := l.roundTrip(a, b); i >= 0 {
		return l.RoundTrips[i].US
	}
	return 0
}

func (l *Layout) roundTrip(a, b string) int {
	return slices.IndexFunc(l.RoundTrips, func(r RoundTrip) bool { return r.A == a && r.B == b || r.A == b && r.B == a })
}

func (s Site) votes() bool { return s.Nodes > 0 && !s.Standby }

// site returns the zero Site for an unknown name.
func (l *Layout) site(name string) Site {
	if i := slices.IndexFunc(l.Sites, func(s Site) bool { return s.Name == name }); i >= 0 {
		return l.Sites[i]
	}
	return Site{}
}

func (l *Layout) names(of func(Site) bool) (out []string) {
	for _, s := range l.Sites {
		if of(s) {
			out = append(out, s.Name)
		}
	}
	return out
}

// places returns the sites in which the leader can be.
func (l *Layout) places() []string      { return l.names(Site.votes) }
func (l *Layout) clientSites() []string { return l.names(func(s Site) bool { return s.Clients }) }
func (l *Layout) standby() []string     { return l.names(func(s Site) bool { return s.Standby }) }

// nodes returns the site of each node, in the order of the nodes' names.
func (l *Layout) nodes() (sites []string) {
	for _, s := range l.Sites {
		sites = append(sites, slices.Repeat([]string{s.Name}, s.Nodes)...)
	}
	return sites
}

// voters returns the site of each voter.
func (l *Layout) voters() []string {
	return slices.DeleteFunc(l.nodes(), func(name string) bool { return l.site(name).Standby })
}

// longestRTT returns the greatest distance.
func (l *Layout) longestRTT() (longest time.Duration) {
	for _, r := range l.RoundTrips {
		longest = max(longest, micros(r.US))
	}
	return longest
}

func (l *Layout) check() error {
	if err := l.checkSites(); err != nil {
		return err
	}
	for i, r := range l.RoundTrips {
		switch pair := r.A + "-" + r.B; {
		case l.site(r.A).Name == "" || l.site(r.B).Name == "":
			return fmt.Errorf("the round trip %s is not between two of the sites", pair)
		case l.roundTrip(r.A, r.B) != i:
			return fmt.Errorf("the round trip %s is given twice", pair)
		case !(r.US >= 0 && r.US <= float64(delayMax.Microseconds())):
			return fmt.Errorf("a round trip of %s for %s: expected 0 to %s", micros(r.US), pair, delayMax)
		}
	}
	for i, a := range l.Sites {
		for _, b := range l.Sites[i+1:] {
			if l.roundTrip(a.Name, b.Name) < 0 {
				return fmt.Errorf("no round trip between %[1]s and %[2]s: each pair needs one, such as %[1]s-%[2]s=20ms", a.Name, b.Name)
			}
		}
	}
	return nil
}

func (l *Layout) checkSites() error {
	if len(l.Sites) > sitesMax {
		return fmt.Errorf("%d sites: expected at most %d", len(l.Sites), sitesMax)
	}
	for i, s := range l.Sites {
		if err := service.ValidName(s.Name); err != nil {
			return fmt.Errorf("site %q: %w", s.Name, err)
		}
		switch {
		case slices.ContainsFunc(l.Sites[:i], func(o Site) bool { return o.Name == s.Name }):
			return fmt.Errorf("site %s is named twice", s.Name)
		case s.Nodes < 0 || s.Nodes > layoutNodesMax:
			return fmt.Errorf("site %s has %d nodes: expected 0 to %d", s.Name, s.Nodes, layoutNodesMax)
		case !(s.ClientPercent >= 0 && s.ClientPercent <= 100) || s.ClientPercent > 0 && !s.Clients:
			return fmt.Errorf("site %s sends %g %% of the operations: expected up to 100 %%, and clients there", s.Name, s.ClientPercent)
		case s.Nodes == 0 && s.Standby:
			return fmt.Errorf("the standby %s has no nodes", s.Name)
		case s.Nodes == 0 && !s.Clients:
			return fmt.Errorf("site %s has neither nodes nor clients: leave it out", s.Name)
		}
	}
	switch nodes, voters := len(l.nodes()), len(l.voters()); {
	case voters == 0:
		return errors.New("no node votes: give nodes to a site that is not the standby")
	case nodes > layoutNodesMax:
		return fmt.Errorf("the sites have %d nodes, each with a replica: expected at most %d", nodes, layoutNodesMax)
	case nodes-voters > voters:
		return fmt.Errorf("the standby has %d nodes, but a group gets no more learners than it has voters: %d", nodes-voters, voters)
	case len(l.clientSites()) == 0:
		return errors.New("no site has clients")
	}
	const rounding = 1.5 // three times 33 % are all
	switch given, others := l.givenPercent(); {
	case others > 0 && given >= 100:
		return fmt.Errorf("the clients' shares add up to %g %%, which leaves nothing for the sites without one", given)
	case others == 0 && math.Abs(given-100) > rounding:
		return fmt.Errorf("the clients' shares add up to %g %%: expected 100 %%, or further sites without a share, which get the rest", given)
	}
	return nil
}

// givenPercent returns the sum of Site.ClientPercent, and the number of sites with clients that have none.
func (l *Layout) givenPercent() (sum float64, others int) {
	for _, s := range l.Sites {
		sum += s.ClientPercent
		if s.Clients && s.ClientPercent == 0 {
			others++
		}
	}
	return sum, others
}

// String describes the layout in one phrase. Layouts that differ in more than their order have different phrases.
func (l *Layout) String() string {
	if l == nil {
		return "none"
	}
	var sites, trips, clients []string
	for _, s := range l.Sites {
		switch {
		case s.Standby:
			sites = append(sites, fmt.Sprintf("%s in the standby %s", english.Plural(s.Nodes, "node", ""), s.Name))
		case s.Nodes > 0:
			sites = append(sites, fmt.Sprintf("%s in %s", english.Plural(s.Nodes, "node", ""), s.Name))
		}
	}
	for _, r := range l.RoundTrips {
		trips = append(trips, fmt.Sprintf("%s-%s %s ms", r.A, r.B, strconv.FormatFloat(r.US/1e3, 'f', -1, 64)))
	}
	given, _ := l.givenPercent()
	for _, site := range l.clientSites() {
		if given > 0 {
			site += " (" + figure.Percent(l.ShareOf(site)) + ")"
		}
		clients = append(clients, site)
	}
	return fmt.Sprintf("%s (round trips: %s; clients in %s)",
		figure.List(sites), cmp.Or(strings.Join(trips, ", "), "none"), figure.List(clients))
}

// withLayout returns the work with as many nodes as its layout has.
func (w Work) withLayout() (Work, error) {
	if w.Layout == nil {
		return w, nil
	}
	if err := w.Layout.check(); err != nil {
		return w, err
	}
	nodes := len(w.Layout.nodes())
	switch {
	case w.RTTus != 0:
		return w, errors.New("a layout has its own round trips: leave out the one between any two nodes")
	case w.Nodes != 0 && w.Nodes != nodes:
		return w, fmt.Errorf("%d nodes, and the sites have %d: leave the number of nodes out", w.Nodes, nodes)
	}
	w.Nodes = nodes
	return w, nil
}

// voters returns the number of the group's voters.
func (w Work) voters() int {
	if w.Layout == nil {
		return w.Nodes
	}
	return len(w.Layout.voters())
}
