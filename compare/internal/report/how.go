package report

import (
	"cmp"
	"fmt"
	"html/template"
	"math"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"
	"gonum.org/v1/plot/vg"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/lab/figure"
	"github.com/diarchy/diarchy/internal/trace/diagram"
)

// This file and how_traffic.go build the part "How it works", from the engines' traces.

// howItWorks sets p.How, and p.Untraced for the engines that it lacks.
func (p *page) howItWorks() {
	var faults []string
	for _, e := range p.Explanations {
		if e.Missing != "" {
			p.Untraced = append(p.Untraced, fmt.Sprintf("%s is missing here, or shown only in part: %s.", e.Engine, e.Missing))
		}
		for _, f := range e.Failovers {
			if !slices.Contains(faults, f.Fault) {
				faults = append(faults, f.Fault)
			}
		}
	}
	p.How = slices.Concat(
		p.operation("write", "One write", func(e compare.Explanation) *compare.Scene { return e.Write }),
		p.operation("read", "One linearizable read", func(e compare.Explanation) *compare.Scene { return e.Read }),
	)
	for _, name := range faults {
		p.How = append(p.How, p.failover(name)...)
	}
	p.How = append(p.How, p.traffic()...)
}

// withScenes adds the diagrams of the section's scenes.
func (s section) withScenes() section {
	for _, svg := range diagram.Parts(s.scenes, diagram.Options{}) {
		s.Pictures = append(s.Pictures, template.HTML(svg)) //nolint:gosec // the renderer escapes all texts
	}
	s.Halves = true
	s.Key = wideAndNarrow(func(w vg.Length) template.HTML { return template.HTML(diagram.Key(float64(w))) }) //nolint:gosec // the same
	return s
}

func (p *page) operation(id, title string, of func(compare.Explanation) *compare.Scene) []section {
	s := section{ID: id, Title: title}
	var parts []string
	for _, e := range p.Explanations {
		if of(e) == nil {
			continue
		}
		scene, count := *of(e), map[diagram.Kind]int{}
		for _, step := range scene.Steps {
			if slices.Contains(scene.Lanes, diagram.Lane{Node: step.Node, Role: diagram.Leader}) { // the others' steps may come after the result
				count[step.Kind]++
			}
		}
		scene.Title = e.Engine + ": " + strings.ToLower(title)
		s.scenes = append(s.scenes, scene)
		parts = append(parts, fmt.Sprintf("the leader of %s sent %s and made %s", e.Engine, counted(count[diagram.Message], "message"), counted(count[diagram.Sync], "sync")))
	}
	if len(parts) == 0 {
		return nil
	}
	s.Says = "For " + strings.ToLower(title) + ", " + strings.Join(parts, "; ") + "."
	s.Note = "A single client, and otherwise no load. A typical one of several operations is shown, until the client has its result. " +
		"The leader waits only for a majority, so it is chance whether the last answer is in the picture."
	return []section{s.withScenes()}
}

func counted(n int, what string) string {
	if n == 0 {
		return "no " + what
	}
	return english.Plural(n, what, "")
}

// tracedFailovers are those of one engine after one fault.
type tracedFailovers struct {
	engine string
	rounds []compare.Failover
}

var phaseNames = []string{"detection", "election", "first commit"}

func (f tracedFailovers) totals() (us []float64) {
	for _, r := range f.rounds {
		us = append(us, r.TotalUS())
	}
	return us
}

func (f tracedFailovers) total() float64 { return compare.Typical(f.totals()) }

func (f tracedFailovers) phases() []float64 {
	var rounds [][]float64
	for _, r := range f.rounds {
		rounds = append(rounds, []float64{r.DetectionUS, r.ElectionUS, r.FirstCommitUS})
	}
	return typicalParts(rounds)
}

// drawn returns the failover that is nearest to the typical one.
func (f tracedFailovers) drawn() compare.Failover {
	return slices.MinFunc(f.rounds, func(a, b compare.Failover) int {
		return cmp.Compare(math.Abs(a.TotalUS()-f.total()), math.Abs(b.TotalUS()-f.total()))
	})
}

func (p *page) failover(fault string) []section {
	s := section{ID: "failover-" + notInIDs.ReplaceAllString(fault, "-"), Title: "Steps of a failover: " + p.Result.Title(fault)}
	s.Table = &table{Head: slices.Concat([]string{""}, phaseNames, []string{"in all", "election messages", "election syncs", "each traced failover"})}
	var all []tracedFailovers
	var rows []bar
	for _, e := range p.Explanations {
		i := slices.IndexFunc(e.Failovers, func(f compare.TracedFailovers) bool { return f.Fault == fault && len(f.Rounds) > 0 })
		if i < 0 {
			continue
		}
		f := tracedFailovers{e.Engine, e.Failovers[i].Rounds}
		drawn, phases := f.drawn(), f.phases()
		drawn.Scene.Title = e.Engine + ": failover"
		all, s.scenes = append(all, f), append(s.scenes, drawn.Scene)
		rows = append(rows, bar{name: e.Engine, ink: engineInk(max(p.engine(e.Engine), 0)), parts: phases, value: figure.Micros(f.total())})
		var totals []string
		for _, us := range f.totals() {
			totals = append(totals, figure.Micros(us))
		}
		s.Table.Rows = append(s.Table.Rows, p.row("", e.Engine, figure.Micros(phases[0]), figure.Micros(phases[1]), figure.Micros(phases[2]),
			figure.Micros(f.total()), fmt.Sprint(drawn.Messages), fmt.Sprint(drawn.Syncs), strings.Join(totals, ", ")))
		if len(drawn.Reasons) > 0 {
			s.Points = append(s.Points, fmt.Sprintf("After %s, a follower of %s %s.", strings.TrimSuffix(fault, compare.EqualTimeouts), e.Engine, strings.Join(drawn.Reasons, ". It then ")))
		}
		s.Points = append(s.Points, p.unknownMessages(e.Engine, drawn.Scene)...)
	}
	if len(all) == 0 {
		return nil
	}
	s.Says = whySooner(all)
	s.Points = append(p.measured(fault), s.Points...)
	s.Lead = wideAndNarrow(func(w vg.Length) template.HTML {
		return barPicture(w, "", "from left to right: "+strings.Join(phaseNames, ", "), s.Says, rows)
	})
	s.Note = "The diagrams, messages and syncs are those of the traced failover that is nearest to the mean, without heartbeats. " +
		"The diagrams are aligned at the end of detection, when a follower first asks for a new leader. " +
		"The election or view change ends when there is one. The first commit includes the time in which the clients find that leader."
	return []section{s.withScenes()}
}

// measured recalls the figures of the measured rounds, which differ from the traced ones.
func (p *page) measured(fault string) []string {
	var parts []string
	for _, f := range p.Faults {
		if seconds, never := f.Outage(); f.Name == fault && never == 0 && len(seconds) > 0 {
			parts = append(parts, f.Pause()+" with "+f.Engine)
		}
	}
	if len(parts) == 0 {
		return nil
	}
	return []string{"These traced failovers are separate runs, so their times differ from those of the measured rounds: " + figure.List(parts) + "."}
}

// whySooner names the phase in which the fastest and the slowest engine differ most, if they differ by more than the
// noise. Otherwise it names each engine's longest phase.
func whySooner(all []tracedFailovers) string {
	byTotal := func(a, b tracedFailovers) int { return cmp.Compare(a.total(), b.total()) }
	fast, slow := slices.MinFunc(all, byTotal), slices.MaxFunc(all, byTotal)
	if compare.RatioOf(fast.totals(), slow.totals()).Outcome() != compare.Different {
		var parts []string
		for _, f := range all {
			longest := slices.Max(f.phases())
			parts = append(parts, fmt.Sprintf("the %s for %s (%s of %s)",
				phaseNames[slices.Index(f.phases(), longest)], f.engine, figure.Micros(longest), figure.Micros(f.total())))
		}
		text := "The longest phase is " + figure.List(parts) + "."
		if len(all) > 1 {
			text = "The traced failovers have no clear winner. " + text
		}
		return text
	}
	phase, most := 0, math.Inf(-1)
	for i := range phaseNames {
		if more := slow.phases()[i] - fast.phases()[i]; more > most {
			phase, most = i, more
		}
	}
	return fmt.Sprintf("In the traces, %s failed over sooner than %s, mostly because its %s took %s instead of %s.",
		fast.engine, slow.engine, phaseNames[phase], figure.Micros(fast.phases()[phase]), figure.Micros(slow.phases()[phase]))
}
