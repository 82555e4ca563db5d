package page

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// query is what a viewer wants to see: the page of a group, or else the front page.
type query struct {
	group, filter string
	page          int // of the list, from 1
	// These choose a part of the group's state.
	path   string
	from   int64
	output bool // the viewer may see the plugin's output
	// hidesHistory: the viewer may not see recent commands and events.
	hidesHistory bool
}

func (p *Page) queryOf(r *http.Request) query {
	v := r.URL.Query()
	page, _ := strconv.Atoi(v.Get("page")) // anything else means the first page
	from, _ := strconv.ParseInt(v.Get("from"), 10, 64)
	q := query{group: v.Get("group"), filter: v.Get("filter"), page: page, path: v.Get("path"), from: max(from, 0)}
	q.output = q.group != "" && p.cfg.ShowsOutput != nil && p.cfg.ShowsOutput(r, q.group)
	q.hidesHistory = p.cfg.ShowsHistory != nil && !p.cfg.ShowsHistory(r, q.group)
	return q
}

// chartsMax is how many groups the front page shows with charts. If there are more, it has a list.
const chartsMax = 4

// charted returns the groups that are shown with charts, or else that there is a list.
func (q query) charted(groups []service.GroupSummary) (out []*service.GroupSummary, listed bool) {
	for i := range groups {
		if name := groups[i].Name; name == q.group || q.group == "" && name != service.SystemGroup {
			if out = append(out, &groups[i]); len(out) > chartsMax {
				return nil, true
			}
		}
	}
	return out, false
}

// view is the data for the templates. The templates only insert it and decide nothing.
type view struct {
	Title, Clock string
	// Old is the time of the cluster's data if that could not be updated since, or else "".
	Old          string
	Alert        string
	Group        string // on the page of a group
	Absent       bool   // there is no such group
	IsUnready    bool   // a group takes no commands, which is no problem yet while it starts
	Facts        string
	Count        int    // of the problems that are more than notes
	Tone         string // of the worst of them
	Problems     []problemView
	MoreProblems int
	Runbooks     bool // the problems' names are links
	Groups       []groupView
	System       *rowView
	List         *listView
	Changes      []changeView
	Nodes        []nodeView
	Members      *memberView
	Consumers    []consumerView
	Machine      *machineView

	scene  Scene
	now    time.Time
	names  map[engine.NodeID]string
	colour map[string]string // CSS class by engine
}

func (p *Page) newView(k *clusterState, q query, now time.Time) *view {
	k.mu.Lock()
	defer k.mu.Unlock()
	v := &view{now: now, Clock: now.Format(time.TimeOnly), Group: q.group, Runbooks: p.cfg.Explain != nil}
	v.Old = v.oldSince(k.healthAt, k.err)
	charted, listed := q.charted(k.health.Groups)
	var groups []*groupState
	for _, s := range charted {
		groups = append(groups, k.view(s, now))
	}
	v.learnNames(k, groups)
	a := newAxis(now, groups)
	for i, g := range groups {
		v.Groups = append(v.Groups, p.groupView(v, charted[i], g, a))
	}
	v.changes(groups)
	problems, ofCluster := v.staleData(k, groups), asOf(v.Old, k.health.Problems)
	switch {
	case q.group == "":
		v.front(k, q, listed)
		problems = append(problems, ofCluster...)
		for _, text := range k.missing {
			problems = append(problems, asOf(v.Old, []service.Problem{{Severity: service.Warning, Text: "this node is not ready: " + text}})...)
		}
	case len(groups) > 0:
		h := groups[0].status.Health
		if surveyed := &charted[0].Health; surveyed.Working == h.Working { // only the cluster's survey sees expired certificates
			h.Survives = min(h.Survives, surveyed.Survives)
		}
		v.Facts, v.Members, v.IsUnready = groupFacts(&h), v.memberView(groups[0]), isUnready(&h)
		v.Consumers = consumerViews(groups[0].status.Consumers())
		problems = slices.Concat(problems, asOf(v.Groups[0].Old, h.Problems), problemsOfNodes(&groups[0].status, ofCluster))
		v.Old = v.Groups[0].Old
	default:
		v.Absent = k.err == nil
	}
	if v.Old != "" {
		v.Facts = "The data below is from " + v.Old + "."
	}
	v.problems(problems)
	if v.Title = p.title(q.group); v.Count > 0 {
		v.Title = fmt.Sprintf("(%d) %s", v.Count, v.Title)
	}
	return v
}

// front fills in what only the front page has.
func (v *view) front(k *clusterState, q query, listed bool) {
	reachable := 0
	for i := range k.health.Groups {
		g := &k.health.Groups[i]
		v.IsUnready = v.IsUnready || isUnready(&g.Health)
		if g.Name == service.SystemGroup {
			row := v.row(g, k.rates)
			v.System = &row
		}
	}
	for i := range k.health.Nodes {
		if k.health.Nodes[i].Reachable {
			reachable++
		}
	}
	v.Facts = english.Plural(len(k.health.Groups), "group", "")
	if n := len(k.health.Nodes); n > 0 {
		v.Facts += fmt.Sprintf(", %d of %s reachable", reachable, english.Plural(n, "node", ""))
	}
	if listed {
		v.List = v.list(k, q)
	}
	v.nodeViews(k.nodes, k.health.Nodes, v.oldSince(k.nodesAt, k.nodesErr))
}

func groupFacts(h *service.GroupHealth) string {
	switch {
	case h.Voters == 0:
		return ""
	case isUnready(h):
		return fmt.Sprintf("%d of %s working, takes no commands", h.Working, english.Plural(h.Voters, "voter", ""))
	}
	return fmt.Sprintf("%d of %s healthy, failure tolerance %d", h.Working, english.Plural(h.Voters, "voter", ""), h.Survives)
}

// colours is the number of engine colours in page.css.
const colours = 5

// learnNames finds the names of the nodes, the colours of the engines, and who leads what.
func (v *view) learnNames(k *clusterState, groups []*groupState) {
	v.names, v.colour, v.scene.Leads = map[engine.NodeID]string{}, map[string]string{}, map[string][]Label{}
	for _, g := range groups {
		for i := range g.status.Replicas {
			v.names[g.status.Replicas[i].Node] = g.status.Replicas[i].Name
		}
	}
	for i := range k.nodes {
		v.names[k.nodes[i].ID] = k.nodes[i].Name
	}
	for i := range k.health.Groups {
		v.colour[k.health.Groups[i].Engine] = ""
	}
	for i, e := range slices.Sorted(maps.Keys(v.colour)) {
		v.colour[e] = fmt.Sprintf("engine-%d", i%colours)
	}
	for i := range k.health.Groups {
		g := &k.health.Groups[i]
		if g.Name == service.SystemGroup {
			continue
		}
		label := Label{g.Name, v.colour[g.Engine]}
		if v.scene.Groups = append(v.scene.Groups, SceneGroup{label, g.Engine}); g.Leader != "" && v.Old == "" {
			v.scene.Leads[g.Leader] = append(v.scene.Leads[g.Leader], label)
		}
	}
}

func (v *view) name(id engine.NodeID) string { return cmp.Or(v.names[id], string(id)) }

func (v *view) nameAll(ids []engine.NodeID) string {
	var out []string
	for _, id := range ids {
		out = append(out, v.name(id))
	}
	slices.Sort(out)
	return list(out)
}

// oldAfter is the age at which data is old, even if no poll has failed.
const oldAfter = 3 * pollTimeout

// oldSince gets when data was received, and the error of the last poll. It returns that time if the data is old, or else "".
func (v *view) oldSince(at time.Time, err error) string {
	if at.IsZero() || err == nil && v.now.Sub(at) <= oldAfter {
		return ""
	}
	return at.Format(time.TimeOnly)
}

// unknown takes the place of a state that is old.
const unknown = "unknown"

// asOf marks problems with a result of oldSince.
func asOf(old string, problems []service.Problem) []service.Problem {
	if old == "" {
		return problems
	}
	problems = slices.Clone(problems)
	for i := range problems {
		problems[i].Text = "as of " + old + ": " + problems[i].Text
	}
	return problems
}

// staleData says which of the page's data could not be updated.
func (v *view) staleData(k *clusterState, groups []*groupState) (out []service.Problem) {
	check := func(what string, at time.Time, err error, groups ...string) {
		switch {
		case err != nil:
			out = append(out, service.Problem{Groups: groups, Text: what + " not available: " + err.Error()})
		case v.oldSince(at, nil) != "":
			out = append(out, service.Problem{Groups: groups, Text: what + " last updated " + ago(v.now.Sub(at))})
		}
	}
	check("health of the cluster", k.healthAt, k.err)
	for i, g := range groups {
		check("status", g.statusAt, g.err, v.Groups[i].Name)
	}
	return out
}

// problemView is a problem with the first few of its groups. More counts the others.
type problemView struct {
	service.Problem
	Key  string // tells the script which problem this is
	More int
}

const (
	problemsShown      = 30
	problemGroupsShown = 3
)

// The tones are classes in page.css.
const (
	outage  = "bad"
	warning = "warn"
)

// toneOf assumes the worst of a problem without a severity, such as a node that cannot be asked.
func toneOf(s service.Severity) string {
	switch s {
	case service.Note:
		return ""
	case service.Warning:
		return warning
	}
	return outage
}

func (v *view) problems(all []service.Problem) {
	for _, p := range all {
		if p.Severity != service.Note {
			v.Count++
			if v.Tone != outage {
				v.Tone = toneOf(p.Severity)
			}
		}
		if len(v.Problems) == problemsShown {
			v.MoreProblems++
			continue
		}
		out := problemView{Problem: p, Key: cmp.Or(p.Name, p.Text) + " " + p.Node}
		out.Groups = p.Groups[:min(len(p.Groups), problemGroupsShown)]
		if out.More = len(p.Groups) - len(out.Groups); p.Node == "" {
			out.Key += list(out.Groups)
		}
		v.Problems = append(v.Problems, out)
	}
}

// changeView is one change of leader.
type changeView struct {
	Group, Class, Term string
	Ago, At            string
	From, To, Cause    string
	Gap                string
	Bar                int // length of the bar that shows Gap; the longest gap has barWidth
}

func (v *view) changes(groups []*groupState) {
	type row struct {
		g *groupView
		c change
	}
	var rows []row
	for i, g := range groups {
		for _, c := range g.changes {
			rows = append(rows, row{&v.Groups[i], c})
		}
	}
	slices.SortFunc(rows, func(a, b row) int { return b.c.At.Compare(a.c.At) })
	rows = rows[:min(len(rows), changesMax)]
	longest := time.Duration(1)
	for _, r := range rows {
		longest = max(longest, r.c.Gap)
	}
	for _, r := range rows {
		c := changeView{
			Group: r.g.Name, Class: r.g.Class, Term: fmt.Sprint(r.c.Term), Ago: ago(v.now.Sub(r.c.At)), At: r.c.At.UTC().Format(time.RFC3339),
			To: v.name(r.c.Leader), Cause: v.cause(&r.c),
		}
		if r.c.Before != "" && r.c.Before != r.c.Leader {
			c.From = v.name(r.c.Before)
		}
		if r.c.Gap > 0 {
			c.Gap, c.Bar = short(r.c.Gap), max(4, int(barWidth*r.c.Gap/longest))
		}
		v.Changes = append(v.Changes, c)
	}
}

func (v *view) cause(l *change) string {
	switch {
	case l.Before == "":
		return "first known leader"
	case l.Why != "" && l.Before == l.Leader:
		return l.Why
	case l.Why != "":
		return v.name(l.Before) + " handed over: " + l.Why
	case l.isSeamless(), l.Handed && l.Before == l.Leader:
		return "stayed the leader in a new term"
	case l.Handed:
		return v.name(l.Before) + " handed over"
	case l.Before == l.Leader:
		return "lost contact with the other replicas, then was elected again"
	}
	return v.name(l.Before) + " stopped responding"
}

type nodeView struct {
	Name, Status, Addr, Work string
	Self                     bool
	Sees, Misses             string
}

func (v *view) nodeViews(nodes []service.NodeInfo, health []service.NodeHealth, old string) {
	for i := range nodes {
		n := &nodes[i]
		out := nodeView{Name: n.Name, Status: n.Status, Addr: n.ClientAddr, Self: n.Self}
		if old != "" {
			out.Status, out.Work = unknown, "was "+n.Status+" at "+old
			v.Nodes = append(v.Nodes, out)
			continue
		}
		if j := slices.IndexFunc(health, func(h service.NodeHealth) bool { return h.ID == n.ID }); j >= 0 && v.Old == "" {
			h := &health[j]
			if out.Work = fmt.Sprintf("leads %s of %s", count(uint64(h.Leads)), count(uint64(h.Replicas))); !h.Reachable {
				out.Work = string(service.Unreachable)
			}
			if h.Draining {
				out.Work = "draining, " + out.Work
			}
		}
		if n.Unseen != nil && n.Status == "alive" {
			var seen []engine.NodeID
			for j := range nodes {
				if id := nodes[j].ID; id != n.ID && !slices.Contains(n.Unseen, id) {
					seen = append(seen, id)
				}
			}
			out.Sees, out.Misses = v.nameAll(seen), v.nameAll(n.Unseen)
			if len(n.Unseen) == 0 && len(seen) > 0 {
				out.Sees = "all others"
			}
		}
		v.Nodes = append(v.Nodes, out)
	}
}

type memberView struct {
	Voters, Learners string
	Changing         bool
}

func (v *view) memberView(g *groupState) *memberView {
	m := &memberView{}
	var voters, learners []engine.NodeID
	for _, x := range g.status.Membership.Members {
		if x.Suffrage == engine.Voter {
			voters = append(voters, x.ID)
		} else {
			learners = append(learners, x.ID)
		}
	}
	m.Voters, m.Learners = v.nameAll(voters), v.nameAll(learners)
	m.Changing = len(voters) > 0 && !g.status.Membership.Committed
	return m
}
