package page

import (
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/service"
)

// rowsShown is how many groups one page of the list has.
const rowsShown = 25

// listView is one page of the list of groups.
type listView struct {
	Filter, Range  string
	Previous, Next int // numbers of pages; 0 if there is none
	Rows           []rowView
}

// rowView is one group in the list.
type rowView struct {
	Name, Engine, Class, Leader string
	Voters, Rate, State, Tone   string
}

// list has the groups that match the filter, those with the worst problems first. The filter does
// not look at health, so a problem never changes the length of the list.
func (v *view) list(k *clusterState, q query) *listView {
	words := strings.Fields(strings.ToLower(q.filter))
	var groups []*service.GroupSummary
	for i := range k.health.Groups {
		g := &k.health.Groups[i]
		text := strings.ToLower(g.Name + " " + g.Engine + " " + g.Machine)
		if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(text, w) }) {
			groups = append(groups, g)
		}
	}
	slices.SortStableFunc(groups, func(a, b *service.GroupSummary) int { return urgency(b) - urgency(a) })
	out := &listView{Filter: q.filter, Range: "no group matches"}
	if len(groups) == 0 {
		return out
	}
	pages := (len(groups) + rowsShown - 1) / rowsShown
	page := min(max(q.page, 1), pages)
	if out.Previous = page - 1; page < pages {
		out.Next = page + 1
	}
	from, to := (page-1)*rowsShown, min(page*rowsShown, len(groups))
	out.Range = fmt.Sprintf("%s–%s of %s", count(uint64(from+1)), count(uint64(to)), count(uint64(len(groups))))
	for _, g := range groups[from:to] {
		out.Rows = append(out.Rows, v.row(g, k.rates))
	}
	return out
}

// urgency is 0 for a group that has no problem but notes, and higher for worse problems.
func urgency(g *service.GroupSummary) int {
	switch p := g.Health.Problems; {
	case len(p) == 0 || p[0].Severity == service.Note:
		return 0
	case p[0].Severity == service.Critical:
		return 2
	}
	return 1
}

func (v *view) row(g *service.GroupSummary, rates map[string]uint64) rowView {
	r := rowView{Name: g.Name, Engine: g.Engine, Class: v.colour[g.Engine], Leader: g.Leader, Voters: "–", Rate: "–", State: "well"}
	if h := &g.Health; h.Voters > 0 {
		r.Voters = fmt.Sprintf("%d of %d", h.Working, h.Voters)
	}
	if rate, ok := rates[g.Name]; ok {
		r.Rate = count(rate)
	}
	if p := g.Health.Problems; len(p) > 0 {
		r.State, r.Tone = p[0].Text, toneOf(p[0].Severity)
	}
	if v.Old != "" {
		r.Voters, r.Rate, r.State, r.Tone = "–", "–", unknown, ""
	}
	return r
}
