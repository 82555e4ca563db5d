package report

import (
	_ "embed"
	"fmt"
	"html"
	"html/template"
	"math"
	"regexp"
	"slices"
	"strings"

	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

//go:embed page.css
var style string

//go:embed page.html
var source string

var pageTemplate = template.Must(template.New("page").Parse(source))

// page is the template's data.
type page struct {
	*compare.Result
	wrong    map[string]bool
	findings []compare.Finding

	Title    string
	About    string
	Style    template.CSS
	Problems []string
	Promises compare.Finding
	Sections []section
	// How has the sections of "How it works", and Untraced a line for each engine that they lack.
	How      []section
	Untraced []string
	Advice   compare.Recommendation
	Facts    []fact
	Command  string
}

// section is one conclusion with its charts and its table.
type section struct {
	ID, Title, Says string
	Pictures        []template.HTML
	// Points explain Says. Lead is a chart above the Pictures, and Key explains their marks.
	Points    []string
	Lead, Key template.HTML
	// scenes are the content of Pictures that are sequence diagrams.
	scenes []compare.Scene
	// Halves places two charts side by side.
	Halves bool
	Note   string
	// Broken names the errors in the operations that the section shows, if there are any.
	Broken string
	// More is a second table.
	Table, More *table
}

type fact struct{ Name, Text string }

// wide and narrow are the widths for which charts are drawn, in CSS pixels. half is the
// width of charts that are side by side on a wide page.
const (
	wide   vg.Length = 760
	half   vg.Length = 368
	narrow vg.Length = 350
)

// wideAndNarrow draws a chart for wide and for narrow pages. The style sheet shows one of the
// two drawings.
func wideAndNarrow(draw func(vg.Length) template.HTML) template.HTML {
	a := draw(wide)
	if a == "" {
		return ""
	}
	return `<div class="wide">` + a + `</div><div class="narrow">` + draw(narrow) + `</div>`
}

// marked returns an engine's name, with a mark if the engine gave wrong answers or lost writes.
func (p *page) marked(engine string) string {
	if p.wrong[engine] {
		return engine + " ✗"
	}
	return engine
}

func (p *page) build() {
	var names []string
	for _, e := range p.Engines {
		if p.ran(e.Name) {
			names = append(names, e.Name)
		}
	}
	p.Title = strings.TrimSpace(figure.List(names) + " compared")
	nodes := nodesText(p.Work.Nodes, 0)
	if !p.Work.Processes {
		nodes += " in one process"
	}
	conditions := p.Work
	if p.Work.Layout != nil { // the picture has the details
		conditions.Layout = nil
		var sites, clients []string
		for _, s := range p.Work.Layout.Sites {
			if s.Nodes > 0 {
				sites = append(sites, s.Name)
			}
			if s.Clients {
				clients = append(clients, s.Name+" ("+figure.Percent(p.Work.Layout.ShareOf(s.Name))+")")
			}
		}
		nodes += " in " + figure.List(sites) + "; clients in " + figure.List(clients)
	}
	p.About = fmt.Sprintf("%s, %s; %s", p.Started.Format("2 January 2006"), nodes, p.work())
	if all := conditions.Conditions(); len(all) > 0 {
		p.About += "; " + strings.Join(all, ", ")
	}
	p.Style = template.CSS(style) //nolint:gosec // a file of ours
	p.Promises = p.finding(compare.Promises, "")
	p.Problems = p.problems()
	p.Advice = compare.Recommend(p.Result)
	for _, make := range []func() []section{p.layout, p.loads, p.rates, p.againstLeast, p.latencies, p.faults, p.powerCuts, p.costs, p.recoveries} {
		p.Sections = append(p.Sections, make()...)
	}
	p.howItWorks()
	sayOnce(p.Sections)
	sayOnce(p.How)
	p.Facts = p.facts()
	p.Command = command(p.Result.Command)
}

// ran reports whether an engine has results. An interrupted comparison may lack the results of
// some engines.
func (p *page) ran(engine string) bool {
	return slices.ContainsFunc(p.Loads, func(l compare.Load) bool { return l.Engine == engine && len(l.Rounds) > 0 }) ||
		slices.ContainsFunc(p.Faults, func(f compare.Fault) bool { return f.Engine == engine && len(f.Rounds) > 0 }) ||
		slices.ContainsFunc(p.PowerCuts, func(x compare.PowerCut) bool { return x.Engine == engine }) ||
		slices.ContainsFunc(p.Placements, func(x compare.Placement) bool { return x.Engine == engine }) ||
		slices.ContainsFunc(p.Recoveries, func(r compare.Recovery) bool { return r.Engine == engine })
}

func (p *page) finding(topic compare.Topic, name string) compare.Finding {
	for _, f := range p.findings {
		if f.Topic == topic && f.Name == name {
			return f
		}
	}
	return compare.Finding{}
}

// The method "checked" adds the errors in the rounds that a section shows. The given function
// selects these rounds.
func (p *page) checked(s section, shown func(compare.Where) bool) section {
	if len(p.wrong) > 0 {
		s.Note += " ✗ marks an engine that gave wrong answers or lost writes, in this test or another."
	}
	if shown == nil {
		return s
	}
	all := slices.DeleteFunc(compare.Verdicts(p.Result), func(w compare.Where) bool { return !shown(w) })
	if text, bad := compare.Checked(all); bad {
		s.Broken = text
	}
	return s
}

// The method "at" returns a function that selects verdicts. If open is true, it selects the verdicts
// on loads with a fixed rate. If open is false, it selects the verdicts on closed loops, in which
// each client waits for an answer before its next operation.
func (p *page) at(open bool) func(compare.Where) bool {
	places := map[string]bool{}
	for _, l := range p.Loads {
		if (l.Rate > 0) == open {
			places[l.At()] = true
		}
	}
	return func(w compare.Where) bool { return places[w.At] }
}

func (p *page) loads() []section {
	says := p.finding(compare.Throughput, "").Text
	picture := wideAndNarrow(func(w vg.Length) template.HTML { return p.curves(w, false, says) })
	if picture == "" {
		return nil
	}
	s := section{ID: "throughput", Title: "Throughput against latency", Says: says, Pictures: []template.HTML{picture},
		Note: "Further right and lower is better. Each point is a number of clients that each wait for an answer before the next operation. " +
			"Unclear: the difference is within the noise between rounds, or too small to matter.",
		Table: p.loadTable(false)}
	return []section{p.checked(s, p.at(false))}
}

func (p *page) rates() []section {
	says := p.finding(compare.Rates, "").Text
	picture := wideAndNarrow(func(w vg.Length) template.HTML { return p.curves(w, true, says) })
	if picture == "" {
		return nil
	}
	s := section{ID: "rates", Title: "Latency at a steady rate", Says: says, Pictures: []template.HTML{picture},
		Note:  "Operations start on schedule, however slow the answers are, and latency counts from the scheduled start. Hollow points: less than 99 % of the rate was reached.",
		Table: p.loadTable(true)}
	if p.Work.Arrivals == compare.Random {
		s.Title = "Latency with arrivals at random"
	}
	return []section{p.checked(s, p.at(true))}
}

// latencies shows the latency distributions of up to four closed loops, on the same scale. The
// loops with the fewest and the most clients are always among them.
func (p *page) latencies() []section {
	var places []string
	lines := map[string][]plotter.XYs{} // for each place, one line for every engine
	low, high := math.Inf(1), 0.0
	for _, l := range p.sorted(false) {
		points, engine := distribution(l), p.engine(l.Engine)
		if len(points) < 2 || engine < 0 {
			continue
		}
		low, high = min(low, points[0].Y), max(high, points[len(points)-1].Y)
		if !slices.Contains(places, l.At()) {
			places = append(places, l.At())
			lines[l.At()] = make([]plotter.XYs, len(p.Engines))
		}
		lines[l.At()][engine] = points
	}
	if len(places) == 0 {
		return nil
	}
	if len(places) > 4 {
		places = append(places[:1:1], places[len(places)-3:]...)
	}
	says := p.finding(compare.SlowAnswers, "").Text
	s := section{ID: "latency", Title: "Latency distribution", Says: says, Halves: true,
		Note: "Lower is better. Each step to the right is ten times rarer: at 99.9 %, one operation in a thousand took longer."}
	for _, at := range places {
		s.Pictures = append(s.Pictures, p.distributions(half, at, lines[at], low, high, says))
	}
	return []section{p.checked(s, func(w compare.Where) bool { return slices.Contains(places, w.At) })}
}

// notInIDs matches characters that a link would have to escape.
var notInIDs = regexp.MustCompile(`[^\w-]+`)

func (p *page) faults() []section {
	var out []section
	for _, f := range p.findings {
		if f.Topic != compare.Outages {
			continue
		}
		s := section{ID: "fault-" + notInIDs.ReplaceAllString(f.Name, "-"), Title: "Fault: " + p.Result.Title(f.Name), Says: f.Text, Table: p.faultTable(f.Name)}
		s.Points, s.More = p.faultPoints(f.Name), p.tableOf(f)
		picture := wideAndNarrow(func(w vg.Length) template.HTML { return p.timelines(w, f.Name, f.Text) })
		if picture != "" {
			s.Pictures = []template.HTML{picture}
			s.Note = "Each chart shows the round whose time without writes is nearest to the mean. Red band: no write was acknowledged for " +
				figure.Seconds(p.Work.OutageMinS()) + " or more. Grey band: a stall, with less than a quarter of the usual answers. " +
				"The table covers all rounds. Its throughput is that of a tenth of a second, compared with before the fault."
			if rate := p.rateBefore(f.Name); rate > 0 {
				s.Note += " Before the fault, the clients got up to " + figure.Short(rate) + " answers a second."
			}
			if s.More != nil {
				s.Note += " “During” is the fault's last two seconds."
			}
			if model := (compare.Fault{Name: f.Name}).Model(); model != "" {
				s.Note += " This fault is a model. " + model
			}
		}
		out = append(out, p.checked(s, func(w compare.Where) bool { return w.At == f.Name }))
	}
	return out
}

// problems returns the result's problems and the rounds that are not counted.
func (p *page) problems() []string {
	out := slices.Clone(p.Result.Problems)
	for _, l := range p.Loads {
		for i, r := range l.Rounds {
			if r.Problem != "" {
				out = append(out, fmt.Sprintf("%s at %s, round %d is not counted: %s", l.Engine, l.At(), i+1, r.Problem))
			}
		}
	}
	for _, r := range p.Recoveries {
		if r.Problem != "" {
			out = append(out, fmt.Sprintf("%s, recovery by %s: %s", r.Engine, r.Way, r.Problem))
		}
	}
	return out
}

func (p *page) work() string {
	w := p.Work
	if w.Commands > 0 {
		out := fmt.Sprintf("%s example commands of %s, of %s", figure.Whole(int64(w.Commands)), w.Machine, figure.Bytes(float64(w.SizeBytes)))
		if w.ReadPercent > 0 {
			out += fmt.Sprintf(", and %s example queries (%s)", figure.Percent(w.ReadPercent/100), w.ReadLevel)
		}
		return out
	}
	out := "writes"
	if w.ReadPercent > 0 {
		out = fmt.Sprintf("%s reads (%s), else writes", figure.Percent(w.ReadPercent/100), w.ReadLevel)
	}
	out += fmt.Sprintf(" of %s to %s keys, %s", figure.Bytes(float64(w.SizeBytes)), figure.Whole(int64(w.Keys)), w.Distribution)
	if w.Mix != "" {
		out += ", mix " + w.Mix
	}
	return out
}

func (p *page) facts() []fact {
	h, w := p.Host, p.Work
	processes := "all in one process"
	if w.Processes {
		processes = "each in its own process"
	}
	out := []fact{
		{"Cluster", fmt.Sprintf("%d nodes, %s; machine %s", w.Nodes, processes, w.Machine)},
		{"Work", p.work()},
		{"Network", p.network()},
		{"Rounds", p.rounds()},
		{"Processor", fmt.Sprintf("%s, %d cores, %s busy before", h.CPU, h.Cores, figure.Percent(h.Busy))},
		{"Memory", figure.Bytes(float64(h.MemoryBytes))},
		{"Disk", fmt.Sprintf("%s; sync %s, slowest hundredth %s", h.Filesystem, figure.Micros(h.FsyncP50us), figure.Micros(h.FsyncP99us)) + p.addedSync()},
		{"System", fmt.Sprintf("%s, kernel %s, %s", h.OS, h.Kernel, h.Go)},
		{"Version", strings.TrimSpace(h.Version + " " + strings.TrimPrefix(h.Commit, "unknown"))},
		{"When", p.Started.Format("2 January 2006, 15:04 MST") + ", for " + figure.Seconds(p.TookS)},
	}
	for _, e := range p.Engines {
		var all []string
		for _, k := range sortedKeys(e.Settings) {
			all = append(all, k+" "+e.Settings[k])
		}
		if e.Outside {
			all = append(all, "was already running, not started by this comparison")
		}
		if len(all) > 0 {
			out = append(out, fact{e.Name, strings.Join(all, ", ")})
		}
	}
	return out
}

// network describes the connections between the nodes.
func (p *page) network() string {
	w := compare.Work{RTTus: p.Work.RTTus, LossPercent: p.Work.LossPercent, Layout: p.Work.Layout}
	text := "loopback"
	if w.Modelled() {
		text = "a model on loopback, with " + figure.List(w.Conditions())
	}
	if p.Work.TLS {
		return text + "; TLS between nodes and for clients"
	}
	return text + "; no TLS"
}

// addedSync continues the description of the disk, if its syncs were made slower.
func (p *page) addedSync() string {
	if p.Work.SyncUS == 0 && p.Work.IOPS == 0 {
		return ""
	}
	return "; " + figure.List(compare.Work{SyncUS: p.Work.SyncUS, IOPS: p.Work.IOPS}.Conditions())
}

// rounds describes the number of rounds, which an interruption may have reduced.
func (p *page) rounds() string {
	least, most := math.MaxInt, 0
	for _, l := range p.Loads {
		least, most = min(least, len(l.Rounds)), max(most, len(l.Rounds))
	}
	for _, x := range p.Placements {
		least, most = min(least, len(x.Rounds)), max(most, len(x.Rounds))
	}
	if most == 0 {
		return "no load was run"
	}
	count := fmt.Sprint(most)
	if least < most {
		count = fmt.Sprintf("%d to %d", least, most)
	}
	return fmt.Sprintf("%s of %s for each engine and load, engines in turn", count, figure.Seconds(p.Work.RoundS))
}

// unit matches a number with its unit, to keep them on one line.
var unit = regexp.MustCompile(`(\d) (%|(?:µs|ms|s|B|[KMG]iB|times|clients?)\b)`)

// Unbroken keeps each number of a text on one line with its unit.
func (*page) Unbroken(text string) string { return unit.ReplaceAllString(text, "$1\u00a0$2") }

// nameBegan and nameGoesOn match the text before and after a part of a longer name, such as a site's.
var nameBegan, nameGoesOn = regexp.MustCompile(`[\w.-]$`), regexp.MustCompile(`^\.?[\w-]`)

// Colored returns a sentence as HTML with the engines' names in their colours.
func (p *page) Colored(text string) template.HTML {
	text = p.Unbroken(text)
	var names []string
	for _, e := range p.Engines {
		if e.Name != "" {
			names = append(names, regexp.QuoteMeta(e.Name))
		}
	}
	if len(names) == 0 {
		return template.HTML(html.EscapeString(text)) //nolint:gosec // escaped
	}
	slices.SortFunc(names, func(a, b string) int { return len(b) - len(a) }) // longer names first: raft:wal before raft
	var b strings.Builder
	from := 0
	for _, at := range regexp.MustCompile(strings.Join(names, "|")).FindAllStringIndex(text, -1) {
		if nameBegan.MatchString(text[:at[0]]) || nameGoesOn.MatchString(text[at[1]:]) {
			continue
		}
		name := text[at[0]:at[1]]
		b.WriteString(html.EscapeString(text[from:at[0]]))
		fmt.Fprintf(&b, `<b style="color:var(--ink%d)">%s</b>`, engineInk(p.engine(name)), html.EscapeString(name))
		from = at[1]
	}
	return template.HTML(b.String() + html.EscapeString(text[from:])) //nolint:gosec // escaped
}

// The function "command" formats a command line for the shell.
func command(words []string) string {
	out := make([]string, len(words))
	for i, w := range words {
		out[i] = w
		if w == "" || strings.ContainsFunc(w, func(r rune) bool {
			return !strings.ContainsRune("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_=+,./:@%", r)
		}) {
			out[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
	}
	return strings.Join(out, " ")
}
