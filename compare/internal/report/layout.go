package report

import (
	"html/template"
	"slices"
	"strings"

	"gonum.org/v1/plot/vg"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

// layout shows the picture of the layout, the latencies for each place of the leader, and the losses of sites.
func (p *page) layout() []section {
	reaches := compare.Reaches(p.Result)
	if len(reaches) == 0 {
		return nil
	}
	found := p.finding(compare.Places, "")
	leader := reaches[0].Leader
	if len(p.Advice.Leader) > 0 {
		leader = p.Advice.Leader[0]
	}
	picture := wideAndNarrow(func(w vg.Length) template.HTML { return p.layoutPicture(w, leader, reaches, found.Text) })
	s := section{ID: "layout", Title: "The leader's place", Says: found.Text, Table: p.reachTable(reaches),
		Pictures: []template.HTML{picture},
		Note: "Lines are round trips. Each site has the median latency of its clients while the leader is in " + leader +
			", and the least that the distances allow. “If lost” is the time until the next write when the site fails, " +
			"with the leader in it unless it is a standby."}
	placements := func(w compare.Where) bool {
		return slices.ContainsFunc(p.Placements, func(x compare.Placement) bool { return x.At() == w.At })
	}
	losses := section{ID: "losses", Title: "The loss of a site", Says: p.finding(compare.Losses, "").Text}
	return []section{p.checked(s, placements), losses}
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
		words = append(words, "clients")
	}
	return strings.Join(words, ", ")
}

func (p *page) cardOf(site compare.Site, leader string, reaches []compare.Reach) card {
	c := card{Site: site, leads: site.Name == leader, head: []string{"", "", ""}}
	c.needsPerson = slices.ContainsFunc(p.Work.Layout.Losses(), func(l compare.Loss) bool { return l.Site == site.Name && l.Remedy != "" })
	var least *compare.Reach
	for i, e := range p.Engines {
		row := cardRow{p.marked(e.Name), engineInk(i), []string{"", "", ""}}
		for _, x := range reaches {
			if x.Engine == e.Name && x.Leader == leader && x.Site == site.Name {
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
	seconds, _ := f.Outage()
	return figure.Seconds(compare.Typical(seconds))
}
