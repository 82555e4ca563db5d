package compare

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/diarchy/diarchy/internal/lab/figure"
	"github.com/diarchy/diarchy/internal/lab/topology"
	"github.com/diarchy/diarchy/internal/node/health"
)

// This file has what follows from a layout alone, whatever the engine: the losses that stop the group, and the number of voters.

// topology returns the layout in the form that calculates latencies.
func (l *Layout) topology() topology.Topology {
	t := topology.Topology{Voters: l.voters(), RTT: l.RTTus}
	for _, site := range l.nodes() {
		if l.site(site).Standby {
			t.Learners = append(t.Learners, site)
		}
	}
	given, others := l.givenPercent()
	for _, site := range l.clientSites() {
		percent := l.site(site).ClientPercent
		if percent == 0 {
			percent = (100 - given) / float64(others)
		}
		share := percent / 100
		if others == 0 { // the sum may be rounded
			share = percent / given
		}
		t.Clients = append(t.Clients, topology.Clients{Site: site, Share: share})
	}
	return t
}

// ShareOf returns a site's share of the operations, from 0 to 1.
func (l *Layout) ShareOf(site string) float64 {
	for _, c := range l.topology().Clients {
		if c.Site == site {
			return c.Share
		}
	}
	return 0
}

// longestWriteUS returns the network's part of a write, from the site that is worst off.
func (l *Layout) longestWriteUS() (longest float64) {
	t := l.topology()
	for _, leader := range l.places() {
		for _, client := range l.Sites {
			longest = max(longest, t.Write(leader, client.Name))
		}
	}
	return longest
}

// mixOf returns the work's mix with another percentage of reads.
func (w Work) mixOf(readPercent float64) topology.Mix {
	return topology.Mix{Reads: readPercent / 100, Level: w.ReadLevel}
}

// home returns the place of the leader that the distances favour for the work's mix. Loads and faults that are not about
// the layout have their leader there.
func (w Work) home() string {
	leader, _ := w.Layout.topology().Best(w.mixOf(w.ReadPercent))
	return leader
}

// survival returns the losses that leave voters in the given sites a quorum.
func survival(voters []string) health.Survival { return health.Survives(len(voters), spreadOf(voters)) }

func spreadOf(voters []string) health.Spread {
	out := health.Spread{}
	for _, site := range voters {
		out[site]++
	}
	return out
}

// Loss says what the loss of a site does to the group.
type Loss struct {
	Site string
	// Remedy is "" if the group goes on by itself. Otherwise it has no quorum, and Remedy says what a person must do.
	Remedy string
}

// Losses returns a Loss for each site that has nodes.
func (l *Layout) Losses() (out []Loss) {
	needed, isOneSite := survival(l.voters()).Needs, len(l.places()) == 1
	for _, site := range l.names(func(s Site) bool { return s.Nodes > 0 }) {
		loss := Loss{Site: site}
		switch {
		case !slices.Contains(needed, site):
		case isOneSite && len(l.standby()) > 0:
			loss.Remedy = "run 'diarchy standby take-over', which may lose the last writes"
		case isOneSite:
			loss.Remedy = "restore a backup"
		default: // a take-over is refused while a voter of the active side answers
			loss.Remedy = "run 'diarchy group recover', which may lose the last writes"
		}
		out = append(out, loss)
	}
	return out
}

// choice is a way to spread voters over a layout's sites, with what the distances then allow for the work's mix.
type choice struct {
	topology.Topology
	health.Survival
	// us is with all voters and the leader in its best place. The others are after the worst loss, and infinite if that stops the group.
	us, followerDownUS, siteDownUS float64
}

func (w Work) choiceOf(t topology.Topology) choice {
	c, mix := choice{Topology: t, Survival: survival(t.Voters)}, w.mixOf(w.ReadPercent)
	leader, us := t.Best(mix)
	c.us = us
	for _, site := range t.Places() {
		if site != leader || spreadOf(t.Voters)[site] > 1 {
			c.followerDownUS = max(c.followerDownUS, t.WithoutVoter(site).Mean(leader, mix))
		}
		if len(c.Needs) == 0 {
			_, us = t.Without(site).Best(mix)
			c.siteDownUS = max(c.siteDownUS, us)
		}
	}
	if c.Nodes == 0 {
		c.followerDownUS = math.Inf(1)
	}
	if len(c.Needs) > 0 {
		c.siteDownUS = math.Inf(1)
	}
	return c
}

// choices returns the fastest spread of so many voters, and the fastest that survives the loss of any site. If none
// survives, the two are the same. Of equal spreads, the layout's own wins.
func (w Work) choices(voters int) (fastest, safest choice) {
	own := w.Layout.topology()
	spreads := own.Spreads(voters)
	if len(own.Voters) == voters {
		spreads = slices.Insert(spreads, 0, own)
	}
	var all []choice
	for _, t := range spreads {
		all = append(all, w.choiceOf(t))
	}
	slices.SortStableFunc(all, func(a, b choice) int {
		by := func(x, y float64) int { return cmp.Compare(math.Round(x), math.Round(y)) }
		return cmp.Or(by(a.us, b.us), by(a.siteDownUS, b.siteDownUS), by(a.followerDownUS, b.followerDownUS))
	})
	return all[0], all[max(0, slices.IndexFunc(all, func(c choice) bool { return len(c.Needs) == 0 }))]
}

// where lists the voters: "2 in east and 1 in west".
func (c choice) where() string {
	var parts []string
	for _, site := range c.Places() {
		parts = append(parts, fmt.Sprint(spreadOf(c.Voters)[site], " in ", site))
	}
	return figure.List(parts)
}

func (c choice) survives() string {
	switch nodes := english.Plural(c.Nodes, "node", ""); {
	case c.Nodes == 0:
		return "nothing"
	case len(c.Needs) > 0:
		return nodes + ", not " + figure.Either(c.Needs)
	default:
		return nodes + " or a site"
	}
}

// voterCounts compares three voters with five, and with the layout's own. It measures nothing.
func (j judge) voterCounts() (Finding, bool) {
	w := j.Work
	if w.Layout == nil {
		return Finding{}, false
	}
	fastest, three := w.choices(3)
	_, five := w.choices(5)
	own := w.choiceOf(w.Layout.topology())
	shown := []choice{three, five}
	out := Finding{Topic: Voters, Text: w.threeOrFive(three, five)}
	note := "If the group must survive the loss of any 2 nodes, such as a failure during maintenance, choose 5 voters (" + five.where() + ")."
	if differenceMin*five.followerDownUS < three.followerDownUS {
		note += fmt.Sprintf(" While one follower is down, they also allow %s instead of %s for your mix.", figure.Micros(five.followerDownUS), figure.Micros(three.followerDownUS))
	}
	out.Notes = []string{note + " The leader then sends each write to 4 followers instead of 2."}
	if differenceMin*fastest.us < three.us {
		shown = append(shown, fastest)
		out.Notes = append(out.Notes, fmt.Sprintf("A majority in one site (%s) allows %s instead of %s for your mix. But without %s, writes then stop until a person acts.",
			fastest.where(), figure.Micros(fastest.us), figure.Micros(three.us), figure.Either(fastest.Needs)))
	}
	isOwn := func(c choice) bool { return slices.Equal(c.Voters, own.Voters) }
	if !slices.ContainsFunc(shown, isOwn) {
		shown = append(shown, own)
	}
	out.Notes = append(out.Notes, j.calculatedNote(own),
		"The table has a typical operation, with the leader's best place in brackets. Its last two columns are for your mix, after the worst such loss.")
	out.Head = []string{"voters in " + strings.Join(w.Layout.places(), "+"), "survives losing"}
	for _, s := range w.profiles() {
		out.Head = append(out.Head, s.heading())
	}
	out.Head = append(out.Head, "follower down", "site down")
	for _, c := range shown {
		row := w.choiceRow(c)
		if isOwn(c) {
			row[0] += " (yours)"
		}
		out.Rows = append(out.Rows, row)
	}
	return out, true
}

func (w Work) threeOrFive(three, five choice) string {
	var faster []string
	for _, s := range []profile{writeHeavy, readHeavy} {
		_, a := three.Best(w.mixOf(s.readPercent))
		_, b := five.Best(w.mixOf(s.readPercent))
		if differenceMin*b < a {
			faster = append(faster, fmt.Sprintf("%s instead of %s for a %s service", figure.Micros(b), figure.Micros(a), s.name))
		}
	}
	text := "By the distances, 3 voters (" + three.where() + ") are enough: 5 are no faster, for a write-heavy or for a read-heavy service."
	if len(faster) > 0 {
		text = "By the distances, 5 voters (" + five.where() + ") are faster than 3: " + figure.List(faster) + "."
	}
	if len(three.Needs) > 0 {
		return text + " To survive the loss of any site, voters must be in three sites."
	}
	return text + " Both survive the loss of any site."
}

// calculatedNote says how well the calculation has predicted the layout that was measured.
func (j judge) calculatedNote(own choice) string {
	text := "These figures are calculated from the round trips, without disks and CPU."
	if engines := j.atBestPlaces(); len(engines) > 0 {
		text += fmt.Sprintf(" For your layout and mix they give %s, and %s took %s.", figure.Micros(own.us), engines[0].engine, showTypical(engines[0].rounds))
	}
	return text + " To measure another layout, pass it to --sites."
}

func (w Work) choiceRow(c choice) []string {
	var counts []string
	for _, site := range w.Layout.places() {
		counts = append(counts, fmt.Sprint(spreadOf(c.Voters)[site]))
	}
	row := []string{fmt.Sprint(len(c.Voters), ": ", strings.Join(counts, "+")), c.survives()}
	for _, s := range w.profiles() {
		leader, us := c.Best(w.mixOf(s.readPercent))
		row = append(row, figure.Micros(us)+" ("+leader+")")
	}
	for _, us := range []float64{c.followerDownUS, c.siteDownUS} {
		if math.IsInf(us, 1) {
			row = append(row, "stops")
		} else {
			row = append(row, figure.Micros(us))
		}
	}
	return row
}
