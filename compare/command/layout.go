package command

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/diarchy/diarchy/compare"
	"github.com/spf13/pflag"
)

// layoutFlags are the flags that describe a compare.Layout, as they were typed.
type layoutFlags struct {
	sites, clients, standby []string
	pairs                   []pair
	// hasDefault is true if --rtt has a time without a pair of sites.
	hasDefault bool
}

// pair is one element of --rtt, such as east-west=12ms.
type pair struct {
	sites string
	us    micros
}

// AddLayout defines the flags for a layout. They are for programs whose contestants are [compare.Agents]. Call it after Add.
func (f *Flags) AddLayout(fs *pflag.FlagSet) {
	l := &f.layout
	fs.StringSliceVar(&l.sites, "sites", nil, "your layout: sites with their numbers of nodes, such as east=2,west=2,small=1")
	fs.StringSliceVar(&l.clients, "client-sites", nil, "the sites that have clients, perhaps with their shares: east=70%,west,eu (default: all, equally)")
	fs.StringSliceVar(&l.standby, "standby", nil, "the site whose nodes are a standby, and have no votes")
	fs.Lookup("reads").Usage += " (default 0, and 50 with --sites)"
	fs.Lookup("rtt").Usage = "round trip between any two nodes, such as 20ms; with --sites, between sites: east-west=12ms,east-small=40ms"
}

// roundTrips is the flag --rtt: one time for all nodes, or times for pairs of sites, or both.
type roundTrips struct {
	all    *micros
	layout *layoutFlags
}

func (r roundTrips) Type() string   { return r.all.Type() }
func (r roundTrips) String() string { return r.all.String() }

func (r roundTrips) Set(text string) error {
	alone := 0
	for word := range strings.SplitSeq(text, ",") {
		sites, time, isPair := strings.Cut(word, "=")
		if !isPair {
			if alone++; alone > 1 {
				return errors.New("expected one time, or one for each pair of sites, such as east-west=12ms")
			}
			if err := r.all.Set(word); err != nil {
				return err
			}
			r.layout.hasDefault = true
			continue
		}
		p := pair{sites: sites}
		if err := p.us.Set(time); err != nil {
			return err
		}
		r.layout.pairs = append(r.layout.pairs, p)
	}
	return nil
}

// fillLayout sets the work's layout, if the flags describe one. Package compare checks it.
func (f *Flags) fillLayout() error {
	given := &f.layout
	if len(given.sites) == 0 {
		if len(given.pairs)+len(given.clients)+len(given.standby) > 0 {
			return usagef("round trips between sites, --client-sites and --standby need --sites, such as --sites east=2,west=2,small=1")
		}
		return nil
	}
	if f.set.Changed("nodes") {
		return usagef("--sites gives the number of nodes: leave --nodes out")
	}
	sites, err := given.parseSites()
	if err != nil {
		return err
	}
	if all := micros(f.Work.RTTus); len(sites) == 1 && all != 0 {
		return usagef("--rtt %[1]s is between sites, and there is only one: for its nodes, give %[2]s-%[2]s=%[1]s", &all, sites[0].Name)
	}
	trips, err := given.parseRoundTrips(sites, f.Work.RTTus)
	if err != nil {
		return err
	}
	if !f.set.Changed("reads") {
		f.Work.ReadPercent = 50 // the best place of the leader can differ between reads and writes
	}
	f.Work.Layout, f.Work.Nodes, f.Work.RTTus = &compare.Layout{Sites: sites, RoundTrips: trips}, 0, 0
	return nil
}

func (l *layoutFlags) parseSites() (sites []compare.Site, err error) {
	shares, err := l.parseClients()
	if err != nil {
		return nil, err
	}
	var names []string
	for _, word := range l.sites {
		name, count, _ := strings.Cut(word, "=")
		nodes, err := strconv.Atoi(count)
		if err != nil {
			return nil, usagef("--sites %q: expected a name and a number of nodes, such as east=2", word)
		}
		share, isNamed := shares[name]
		sites = append(sites, compare.Site{
			Name: name, Nodes: nodes, Clients: isNamed || len(shares) == 0, ClientPercent: float64(share), Standby: slices.Contains(l.standby, name),
		})
		names = append(names, name)
	}
	for _, name := range append(slices.Sorted(maps.Keys(shares)), l.standby...) {
		if !slices.Contains(names, name) {
			return nil, usagef("no site %q: --client-sites and --standby expect one of %s; a site without nodes is %s=0 in --sites",
				name, strings.Join(names, ", "), name)
		}
	}
	return sites, nil
}

// parseClients returns the sites of --client-sites with their shares. A site without one has 0.
func (l *layoutFlags) parseClients() (map[string]percent, error) {
	shares := map[string]percent{}
	for _, word := range l.clients {
		name, text, hasShare := strings.Cut(word, "=")
		var share percent
		if hasShare && (share.Set(text) != nil || !(share > 0)) {
			return nil, usagef("--client-sites %q: expected a name, perhaps with a percentage above 0, such as east=70%%", word)
		}
		if before, isNamed := shares[name]; isNamed && (before > 0 || share > 0) {
			return nil, usagef("--client-sites gives %s two shares", name)
		}
		shares[name] = share
	}
	return shares, nil
}

// parseRoundTrips returns the round trips in the order of the sites, however they were typed. Names may contain dashes, so
// it looks for the pair that spells each word.
func (l *layoutFlags) parseRoundTrips(sites []compare.Site, defaultUS float64) (trips []compare.RoundTrip, err error) {
	uses := make([]int, len(l.pairs))
	for i, a := range sites {
		for _, b := range sites[i:] {
			before := len(trips)
			for k, p := range l.pairs {
				if p.sites == a.Name+"-"+b.Name || p.sites == b.Name+"-"+a.Name {
					trips = append(trips, compare.RoundTrip{A: a.Name, B: b.Name, US: float64(p.us)})
					uses[k]++
				}
			}
			if len(trips) == before && l.hasDefault && a.Name != b.Name {
				trips = append(trips, compare.RoundTrip{A: a.Name, B: b.Name, US: defaultUS})
			}
		}
	}
	for k, p := range l.pairs {
		switch {
		case uses[k] == 0:
			return nil, usagef("--rtt %s: expected two of the names in --sites, with a dash between them", p.sites)
		case uses[k] > 1:
			return nil, usagef("--rtt %s fits several pairs of sites: give each site a name of its own", p.sites)
		}
	}
	return trips, nil
}
