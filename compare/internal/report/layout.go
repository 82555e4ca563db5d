package report

import (
	"html/template"
	"slices"
	"strings"

	"gonum.org/v1/plot/vg"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

// layout shows the places of the leader with a picture, the number of voters, the losses of sites, and each site's latency.
func (p *page) layout() []section {
	reaches := compare.Reaches(p.Result)
	if len(reaches) == 0 {
		return nil
	}
	from := func(topic compare.Topic, id, title, note string) section {
		f := p.finding(topic, "")
		return section{ID: id, Title: title, Says: f.Text, Points: f.Notes, Table: p.tableOf(f), Note: note}
	}
	leader := reaches[0].Leader
	if len(p.Advice.Leader) > 0 {
		leader = p.Advice.Leader[0]
	}
	places := from(compare.Places, "layout", "The leader's place",
		"Lines are round trips. Each site has the median latency of its clients while the leader is in "+leader+
			", and the least that the distances allow. “If lost” is the time until the next write when the site fails, "+
			"with the leader in it unless it is a standby. The table has a typical operation; a “best place” is ahead of that engine's others by more than the noise.")
	places.Pictures = []template.HTML{wideAndNarrow(func(w vg.Length) template.HTML { return p.layoutPicture(w, leader, reaches, places.Says) })}
	isPlacement := func(w compare.Where) bool {
		return slices.ContainsFunc(p.Placements, func(x compare.Placement) bool { return x.At() == w.At })
	}
	voters := from(compare.Voters, "voters", "The number of voters", "")
	losses := from(compare.Losses, "losses", "The loss of a site", "")
	if losses.Table != nil {
		losses.Note = "The latencies are those of the other sites' clients in the last two seconds of the loss, under the load of the faults. " +
			"An election chooses the new leader: the brackets say in how many rounds it was there."
	}
	sites := from(compare.Least, "sites", "Latency from each site", "“Least” is what the round trips and one sync allow.")
	sites.Table = p.reachTable(reaches)
	return []section{p.checked(places, isPlacement), voters, losses, sites}
}

func (p *page) reachTable(reaches []compare.Reach) *table {
	t := &table{Head: []string{"", "", "write p50", "write p99", "least write", "read p50", "read p99", "least read"}}
	for _, x := range reaches {
		w, r := x.Write, x.Read
		t.Rows = append(t.Rows, p.row(x.Title(), x.Engine,
			w.Show(w.P50us), w.Show(w.P99us), w.Show(w.LeastUS), r.Show(r.P50us), r.Show(r.P99us), r.Show(r.LeastUS)))
	}
	return t.grouped()
}

// card is what the picture says about one site.
type card struct {
	compare.Site
	leads bool
	// share is that of its clients' operations.
	share float64
	// head names the columns of the rows.
	head []string
	rows []cardRow
	// needsPerson is true if the site's loss stops the group.
	needsPerson bool
}

type cardRow struct {
	name  string
	ink   ink
	cells []string
}

// goesOn reports whether the group survives the site's loss, and no figure says how soon.
func (c card) goesOn() bool { return c.Nodes > 0 && !c.needsPerson && c.head[2] == "" }

func (c card) role() string {
	var words []string
	switch {
	case c.leads:
		words = append(words, "leader")
	case c.Standby:
		words = append(words, "standby")
	}
	if c.Clients {
		words = append(words, figure.Percent(c.share)+" of clients")
	}
	return strings.Join(words, ", ")
}

func (p *page) cardOf(site compare.Site, leader string, reaches []compare.Reach) card {
	c := card{Site: site, leads: site.Name == leader, share: p.Work.Layout.ShareOf(site.Name), head: []string{"", "", ""}}
	c.needsPerson = slices.ContainsFunc(p.Work.Layout.Losses(), func(l compare.Loss) bool { return l.Site == site.Name && l.Remedy != "" })
	var least *compare.Reach
	for i, e := range p.Engines {
		row := cardRow{p.marked(e.Name), engineInk(i), []string{"", "", ""}}
		for _, x := range reaches {
			if x.Engine == e.Name && x.Leader == leader && x.Site == site.Name && x.Load == "" {
				c.head[0], c.head[1] = "write", "read"
				row.cells[0], row.cells[1] = x.Write.Show(x.Write.P50us), x.Read.Show(x.Read.P50us)
				if least == nil || x.Write.LeastUS < least.Write.LeastUS { // an engine in memory needs no sync
					least = &x
				}
			}
		}
		if f, ok := p.LossOf(e.Name, site.Name); ok {
			c.head[2], row.cells[2] = "if lost", lossCell(f)
		}
		if strings.Join(row.cells, "") != "" {
			c.rows = append(c.rows, row)
		}
	}
	if least != nil {
		w, r := least.Write, least.Read
		c.rows = append(c.rows, cardRow{"least", inkQuiet, []string{w.Show(w.LeastUS), r.Show(r.LeastUS), ""}})
	}
	return c
}

func lossCell(f compare.Fault) string {
	if f.Outlasted() > 0 {
		return "stops"
	}
	return f.Pause()
}
