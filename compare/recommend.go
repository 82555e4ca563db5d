package compare

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/lab/figure"
)

// Recommendation is the answer of a comparison.
type Recommendation struct {
	// Engine is the name of the recommended contestant, or "" if none can be recommended.
	Engine string `json:"engine,omitempty"`
	// Leader has the places for its leader, the best first. It is empty without a layout.
	Leader []string `json:"leader,omitempty"`
	// Sure is false if the figures do not tell the engine, or the place of the leader, from the next best. Text then begins
	// by saying so.
	Sure bool `json:"sure"`
	// Text is the answer in a few sentences. Reasons have the figures behind it, and what speaks against it.
	Text    string   `json:"text"`
	Reasons []string `json:"reasons,omitempty"`
	// Why names the figure that speaks most for Engine, and the rule. It is "" if there was no choice.
	Why string `json:"why,omitempty"`
	// Figures and Notes have the content of Reasons for display: the figures of all engines as a table, and the rest as sentences.
	Figures []Figure `json:"figures,omitempty"`
	Notes   []string `json:"notes,omitempty"`
	// Group is the block that the engine ran with. Commands set up what a block cannot say: the standby, and the leader's place.
	Group    string   `json:"group,omitempty"`
	Commands []string `json:"commands,omitempty"`
}

// Figure is one of the figures by which engines are chosen.
type Figure struct {
	Name string `json:"name"`
	// Values has a text for each of Result.Engines. It is "" if the engine lacks the figure.
	Values []string `json:"values"`
	// Ahead is the engine that is better than all others by more than the noise, or "".
	Ahead string `json:"ahead,omitempty"`
}

// Recommend draws one conclusion from a result.
//
// Engines are compared in latency, in throughput and under each fault, as far as those were measured. Only differences
// beyond the noise count. The engine whose greatest disadvantage is the smallest is recommended. So an engine that is a
// little slower beats one that stops three times as long, and no figure needs a weight.
func Recommend(r *Result) Recommendation {
	j := judge{r, Wrong(r)}
	names, leftOut := j.candidates()
	notes := slices.Concat(leftOut, j.warnings())
	names, unfinished := bestMeasured(names, j.criteria(names))
	if len(names) == 0 {
		const text = "This comparison cannot tell: no engine that could be recommended has figures."
		return Recommendation{Text: text, Reasons: notes, Notes: notes, Figures: j.figures()}
	}
	criteria := j.criteria(names)
	level := leaders(names, criteria)
	out := Recommendation{Engine: level[0], Group: r.Engines[position(r, level[0])].Group}
	var doubts []string
	if len(unfinished) > 0 {
		doubts = append(doubts, fmt.Sprintf("whether %s would be better: figures are missing", figure.Either(unfinished)))
	}
	if len(level) > 1 {
		doubts = append(doubts, fmt.Sprintf("whether %s is better: %s", figure.Either(level), whyLevel(level, criteria)))
	}
	engineIsSure := len(doubts) == 0
	places := j.placesOf(out.Engine)
	for _, p := range places {
		out.Leader = append(out.Leader, p.engine)
	}
	aboutPlace := j.doubtsAboutPlace(places)
	doubts = append(doubts, aboutPlace...)
	out.Sure = len(doubts) == 0
	out.Text = out.answer(doubts, engineIsSure, len(aboutPlace) == 0)
	if len(names)+len(unfinished) == 1 {
		out.Text += " There was no other engine to choose from."
	}
	if len(r.Problems) > 0 {
		out.Text += " But see the reasons to doubt the figures."
	}
	out.Why = whyChosen(level, names, criteria)
	out.Figures, out.Notes = j.figures(), slices.Concat(j.layoutReasons(out.Engine, places), uncounted(criteria), notes)
	out.Reasons = slices.Concat(reasons(out.Engine, criteria), out.Notes)
	out.Commands = j.commands(out.Leader)
	return out
}

// candidates returns the engines that may be recommended, and a sentence about each of the others.
func (j judge) candidates() (names, leftOut []string) {
	usable := func(e Engine) bool { return !j.wrong[e.Name] && !e.Outside }
	anyOnDisk := slices.ContainsFunc(j.Engines, func(e Engine) bool { return usable(e) && !e.inMemory() })
	for _, e := range j.Engines {
		switch {
		case j.wrong[e.Name]:
			leftOut = append(leftOut, e.Name+" is left out: it gave wrong answers or lost writes.")
		case e.Outside:
			leftOut = append(leftOut, e.Name+" is left out: it is only a reference, and a group cannot run on it.")
		case e.inMemory() && anyOnDisk:
			leftOut = append(leftOut, e.Name+" is left out: it keeps its log in memory, so it promises less than the others.")
		default:
			names = append(names, e.Name)
		}
	}
	return names, leftOut
}

// warnings has a sentence for each reason why the figures may not mean what they seem to.
func (j judge) warnings() (out []string) {
	if rejected := j.rejectionClause(); rejected != "" {
		out = append(out, capital(rejected)+".")
	}
	return append(out, j.untestedDurability()...)
}

// figures returns the criteria for all engines, also those that cannot be recommended.
func (j judge) figures() (out []Figure) {
	var names []string
	for _, e := range j.Engines {
		if !j.wrong[e.Name] {
			names = append(names, e.Name)
		}
	}
	for _, c := range j.criteria(names) {
		out = append(out, j.figureOf(c))
		if len(c.equal) > 0 {
			out = append(out, j.figureOf(criterion{name: "The same with equal timeouts (does not count)", show: c.show, floor: c.floor, entries: c.equal}))
		}
	}
	return append(out, j.durability()...)
}

func (j judge) figureOf(c criterion) Figure {
	f := Figure{Name: c.name, Values: make([]string, len(j.Engines))}
	for _, e := range c.entries {
		f.Values[position(j.Result, e.engine)] = c.value(e)
		isLevel := func(o entry) bool { return o.engine != e.engine && c.clearlyBehind(o.engine, e.engine) == 1 }
		if len(c.entries) > 1 && !slices.ContainsFunc(c.entries, isLevel) {
			f.Ahead = e.engine
		}
	}
	return f
}

// whyChosen names the criterion in which the first of the level engines has its greatest lead. If that engine is alone,
// only leads beyond the noise count.
func whyChosen(level, names []string, criteria []criterion) string {
	engine, rivals, lead := level[0], names, criterion.clearlyBehind
	text := "Why " + engine + ": no other engine's greatest disadvantage is smaller."
	if len(level) > 1 {
		rivals = level[1:]
		lead = func(c criterion, rival, engine string) float64 { return c.behindBest(rival) / c.behindBest(engine) }
		text = "Why " + engine + ": no figure that counts puts it clearly ahead of " + figure.Either(rivals) + ", so the means decide."
	}
	most, best := 1.0, ""
	for _, c := range criteria {
		c.aside = ""
		for _, rival := range rivals {
			if times := lead(c, rival, engine); times > most {
				most, best = times, c.figures()
			}
		}
	}
	if best == "" {
		return ""
	}
	return text + " Its greatest lead: " + best + "."
}

// uncounted explains the figures that are shown, but have no say, or says that those with equal timeouts are missing.
func uncounted(criteria []criterion) (out []string) {
	for _, c := range criteria {
		if len(c.entries) > 1 && slices.ContainsFunc(c.entries, func(e entry) bool { return Typical(e.rounds) < c.floor }) {
			out = append(out, "Pauses of less than "+c.show(c.floor)+" count as equally good.")
			break
		}
	}
	if slices.ContainsFunc(criteria, func(c criterion) bool { return len(c.equal) > 0 }) {
		out = append(out, "The figures with equal timeouts do not count, because the recommended group runs with its engine's own timeouts.")
	} else if slices.ContainsFunc(criteria, func(c criterion) bool { return c.floor > 0 && len(c.entries) > 1 }) {
		out = append(out, "Each engine ran with its own timeouts. Where these differ, they explain part of the times without writes.")
	}
	return out
}

// bestMeasured returns the engines that have the most figures, and the others. An engine must not win because it broke
// down before a test that it would have lost.
func bestMeasured(names []string, criteria []criterion) (best, others []string) {
	has, most := map[string]int{}, 1
	for _, c := range criteria {
		for _, e := range c.entries {
			has[e.engine]++
			most = max(most, has[e.engine])
		}
	}
	for _, name := range names {
		if has[name] == most {
			best = append(best, name)
		} else {
			others = append(others, name)
		}
	}
	return best, others
}

// leaders returns the engines whose greatest disadvantage is the smallest, and that no clear difference tells apart.
// The one to which the figures lean comes first, however slightly they do.
func leaders(names []string, criteria []criterion) []string {
	worst, lean := map[string]float64{}, map[string]float64{}
	for _, name := range names {
		for _, c := range criteria {
			worst[name] = max(worst[name], c.disadvantage(name))
			lean[name] += math.Log(c.behindBest(name))
		}
	}
	names = slices.SortedStableFunc(slices.Values(names), func(a, b string) int {
		return cmp.Or(cmp.Compare(worst[a], worst[b]), cmp.Compare(lean[a], lean[b]))
	})
	first := names[0]
	return slices.DeleteFunc(names, func(name string) bool {
		return slices.ContainsFunc(criteria, func(c criterion) bool { return c.clearlyBehind(name, first) > 1 })
	})
}

// whyLevel says why no criterion tells the engines apart. The least conclusive one decides.
func whyLevel(level []string, criteria []criterion) string {
	least := Even
	for _, c := range criteria {
		for _, other := range level[1:] {
			if a, b := c.roundsOf(level[0]), c.roundsOf(other); a != nil && b != nil {
				least = min(least, RatioOf(a, b).Outcome())
			}
		}
	}
	return whyNoDifference[least]
}

var whyNoDifference = map[Outcome]string{
	TooFew:   "one round says nothing about the noise, so raise --repeat",
	TooNoisy: "the noise between rounds hides the difference, so raise --repeat",
	Even:     "the difference is within the noise, or too small to matter",
}

// doubtsAboutPlace says why the first of the measured places may not be the best.
func (j judge) doubtsAboutPlace(places []entry) (doubts []string) {
	if len(places) == 0 {
		return nil
	}
	measured := criterion{entries: places}
	missing := slices.DeleteFunc(j.Work.Layout.places(), func(site string) bool { return measured.roundsOf(site) != nil })
	if len(missing) > 0 {
		doubts = append(doubts, fmt.Sprintf("whether the leader would be better in %s: figures are missing", figure.Either(missing)))
	}
	if s, ok := rank("", places, true); ok && s.Ahead() == "" {
		level := s.Level
		if s.Outcome == TooFew && s.Next != "" {
			level = append(level, s.Next)
		}
		why := whyLevel(level, []criterion{measured})
		doubts = append(doubts, fmt.Sprintf("whether the leader is better in %s: %s", figure.Either(level), why))
	}
	return doubts
}

// answer words the recommendation. The doubts come first.
func (r Recommendation) answer(doubts []string, engineIsSure, placeIsSure bool) string {
	choice := r.Engine
	if len(r.Leader) > 0 {
		choice += ", with the leader in " + r.Leader[0]
	}
	if len(doubts) == 0 {
		return "Use " + choice + "."
	}
	text := "This comparison cannot tell " + strings.Join(doubts, ". Nor can it tell ") + ". "
	if engineIsSure {
		return text + "Use " + r.Engine + "; for its leader, the figures lean to " + r.Leader[0] + "."
	}
	if len(r.Leader) > 0 && placeIsSure {
		return text + "If you must choose now, use " + r.Engine + ". Put its leader in " + r.Leader[0] + "."
	}
	return text + "If you must choose now, use " + choice + "."
}

// reasons has a sentence for each criterion: first those for the engine, then those against it, then the rest.
func reasons(engine string, criteria []criterion) []string {
	var pro, contra, rest []string
	for _, c := range criteria {
		ahead := slices.ContainsFunc(c.entries, func(e entry) bool { return c.clearlyBehind(e.engine, engine) > 1 })
		switch {
		case c.disadvantage(engine) > 1:
			contra = append(contra, "Against it: "+c.figures()+".")
		case ahead:
			pro = append(pro, "For it: "+c.figures()+".")
		case len(c.entries) == 1:
			rest = append(rest, capital(c.figures())+".")
		default:
			rest = append(rest, "Not decisive: "+c.figures()+".")
		}
	}
	return slices.Concat(pro, contra, rest)
}

// layoutReasons gives the figures for the leader's place and the number of voters, and warns of the losses that no engine survives.
func (j judge) layoutReasons(engine string, places []entry) (out []string) {
	if j.Work.Layout == nil {
		return nil
	}
	if len(places) > 1 {
		out = append(out, "For the leader's place: "+j.Work.meanName()+" takes "+placesText(places)+".", j.otherProfiles(engine))
	}
	voters, _ := j.voterCounts()
	out = append(out, voters.Text, voters.Notes[0])
	for _, loss := range j.Work.Layout.Losses() {
		if loss.Remedy != "" {
			out = append(out, loss.sentence()+" No engine changes that.")
		}
	}
	return out
}

// commands returns the command lines that put a cluster into the measured state.
func (j judge) commands(places []string) (out []string) {
	l := j.Work.Layout
	if l == nil {
		return nil
	}
	if len(l.standby()) > 0 {
		out = append(out, "diarchy standby set "+strings.Join(l.standby(), ","))
	}
	if named := min(len(places), len(l.places())-1); named > 0 { // the last place is where the leader goes if no other is left
		// The further places matter only while the first is down.
		left, mix := l.topology().Without(places[0]), j.Work.mixOf(j.Work.ReadPercent)
		places = slices.Clone(places)
		slices.SortStableFunc(places[1:], func(a, b string) int {
			return cmp.Compare(math.Round(left.Mean(a, mix)), math.Round(left.Mean(b, mix)))
		})
		out = append(out, "diarchy group place-leader "+groupName+" --zone "+strings.Join(places[:named], ","))
	}
	return out
}

// Setup returns the block and the commands as one text, or "".
func (r Recommendation) Setup() string {
	return strings.TrimSpace(r.Group + "\n" + strings.Join(r.Commands, "\n"))
}
