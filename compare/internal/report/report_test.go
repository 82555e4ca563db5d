package report

//test:norace it has no goroutines

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/html"
	"gonum.org/v1/plot/vg"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/compare/internal/planted"
)

// kinds returns results of all kinds, complete and incomplete. If the environment variable
// REPORT_DIR is set, TestPageIsSelfContained writes a page for each result to that directory.
func kinds() map[string]*compare.Result {
	noisy, once := planted.Usual, planted.Usual
	noisy.Noise, noisy.Rounds, once.Rounds = 0.4, 3, 1
	once.Clients, once.Rates, once.Ways = []int{1, 64}, nil, nil
	out := map[string]*compare.Result{
		"two":        planted.Result(planted.Two, planted.Usual),
		"four":       planted.Result(planted.Four, planted.Usual),
		"one":        planted.Result(planted.Two[1:], planted.Usual),
		"once":       planted.Result(planted.Two, once),
		"noisy":      planted.Result(planted.Two, noisy),
		"wrong":      wrong(),
		"far":        far(),
		"two-sites":  spreadOver(2, 1),
		"four-sites": spreadOver(2, 2, 1, 1),
		"six-sites":  spreadOver(1, 1, 1, 1, 1, 1),
		"empty":      {},
		"poor":       planted.Result(planted.Two, once),
	}
	poor := out["poor"] // like the result of a run that failed early
	for i := range poor.Loads {
		r := &poor.Loads[i].Rounds[0]
		r.Cost, r.Latency.Histogram, r.Errors = compare.Cost{}, "AAAA", map[string]int64{"timeout": 4}
	}
	poor.Loads[0].Rounds = nil
	poor.Faults[0].Rounds[0].Timeline = poor.Faults[0].Rounds[0].Timeline[:1]
	poor.Faults[1].Rounds = nil
	return out
}

// far returns a comparison of nodes that are far apart.
func far() *compare.Result {
	r := planted.Result(planted.Two, planted.Options{Rates: []float64{300}, Rounds: 2})
	r.Work.RTTus, r.Work.LossPercent, r.Work.SyncUS, r.Work.TLS, r.Work.Arrivals = 20_000, 0.5, 1500, true, compare.Random
	for i := range r.Loads {
		l := &r.Loads[i]
		l.LeastWriteUS = 21_500
		for j := range l.Rounds {
			l.Rounds[j].Writes = &compare.Latency{P50us: 43_000, P99us: 64_500}
		}
	}
	return r
}

func TestPageShowsTheConditions(t *testing.T) {
	page, err := Page(far(), nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"a model on loopback, with a round trip of 20 ms between nodes and 0.5 % of packets lost; TLS between nodes",
		"1.5 ms added to each sync", "Latency with arrivals at random", "Latency against the least possible", "43 ms, 2.00 times",
	} {
		if !strings.Contains(string(page), want) {
			t.Errorf("%q is missing", want)
		}
	}
	if page, err := Page(kinds()["two"], nil); err != nil || strings.Contains(string(page), "least possible") {
		t.Errorf("a comparison on loopback has a least possible latency: %v", err)
	}
}

// wrong returns a comparison in which the fastest engine lost writes.
func wrong() *compare.Result {
	w := planted.Result(planted.Four, planted.Usual)
	w.Problems = []string{"interrupted after 2 of 4 rounds", "the disk is nearly full: 1.2 GiB left"}
	w.Loads[2].Rounds[1].Problem = "node n2 ended unasked"
	w.Loads[len(w.Loads)-1].Rounds[0].Verdict = compare.Verdict{Checked: 812, Linearizable: "no", Lost: 3}
	w.Faults[2].Rounds[0].FirstWriteS = -1
	return w
}

func TestPageIsSelfContained_extended(t *testing.T) {
	for name, r := range kinds() {
		page, err := Page(r, nil)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		check(t, name, page)
		if strings.Contains(string(page), "NaN") || strings.Contains(string(page), "Inf") {
			t.Errorf("%s: a chart has an invalid coordinate", name)
		}
		for _, pair := range overprinted(string(page)) {
			t.Errorf("%s: %s", name, pair)
		}
		if dir := os.Getenv("REPORT_DIR"); dir != "" {
			if err := os.WriteFile(filepath.Join(dir, name+".html"), page, 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// overprinted returns the pairs of labels that cover each other in a chart.
func overprinted(page string) (pairs []string) {
	for svg := range strings.SplitSeq(page, "</svg>") {
		boxes := map[vg.Rectangle]string{}
		for _, m := range chartText.FindAllStringSubmatch(svg, -1) {
			var at vg.Point
			var size vg.Length
			_, _ = fmt.Sscan(m[1]+" "+m[2]+" "+m[4], &at.X, &at.Y, &size)
			what := strings.TrimSpace(html.UnescapeString(m[5]))
			box := vg.Rectangle{Min: at.Sub(vg.Point{Y: 0.75 * size}), Max: at.Add(vg.Point{X: widthOf(m), Y: 0.15 * size})}
			for other, text := range boxes {
				if what != "" && text != "" && overlap(box, other) {
					pairs = append(pairs, fmt.Sprintf("%q covers %q", what, text))
				}
			}
			boxes[box] = what
		}
	}
	return pairs
}

func TestLabelsOfSimilarEnginesDoNotOverprint(t *testing.T) {
	twins := []planted.Engine{planted.Two[0], planted.Two[0], planted.Two[0]}
	twins[1].Name, twins[2].Name = "raft:boltdb", "raft:wal"
	p := &page{Result: planted.Result(twins, planted.Options{Clients: []int{1, 64, 512}, Rounds: 1, Noise: 0.02})}
	for _, width := range []vg.Length{wide, narrow} {
		chart := string(p.curves(width, false, ""))
		if pairs := overprinted(chart); len(pairs) > 0 || !strings.Contains(chart, ">64<") || strings.Count(chart, "textLength") != strings.Count(chart, "<text") {
			t.Errorf("%q, or a label is missing in\n%s", pairs, chart)
		}
	}
}

// One slow round must not put an engine behind in a chart, while the table has it ahead.
func TestChartsHaveTheFiguresOfTheTables(t *testing.T) {
	r := planted.Result(planted.Two[:1], planted.Options{Clients: []int{1, 512}, Rounds: 2})
	l := r.Loads[0]
	l.Rounds = []compare.Round{r.Loads[0].Rounds[0], r.Loads[1].Rounds[0]}
	l.Rounds[1].Cost.LeaderCPUus = new(5000.0)
	near := func(a, b float64) bool { return math.Abs(a/b-1) < 0.02 }
	p50 := compare.Typical(l.Believed(func(r compare.Round) float64 { return r.Latency.P50us }))
	if drawn := distribution(l)[5]; !near(drawn.X, nines(0.5)) || !near(1000*drawn.Y, p50) {
		t.Errorf("the median is %g µs, and drawn at %v", p50, drawn)
	}
	cpu := compare.Typical(l.Believed(func(r compare.Round) float64 { us, _ := r.Cost.CPUus(); return us }))
	if _, drawn := costs[0].typical(l); !near(drawn, cpu) {
		t.Errorf("the CPU time is %g µs, and drawn as %g", cpu, drawn)
	}
}

// check checks that a page is valid HTML and loads no other files.
func check(t *testing.T, name string, page []byte) {
	t.Helper()
	var open []string
	for z := html.NewTokenizer(bytes.NewReader(page)); ; {
		kind := z.Next()
		if kind == html.ErrorToken {
			if z.Err() != io.EOF || len(open) > 0 {
				t.Errorf("%s: ends with %v, open: %v", name, z.Err(), open)
			}
			return
		}
		token := z.Token()
		for _, a := range token.Attr {
			loads := a.Key == "src" || strings.HasSuffix(a.Key, "href") && !strings.HasPrefix(a.Val, "#")
			if loads || strings.HasPrefix(a.Key, "on") || a.Key == "style" && strings.Contains(a.Val, "url(") {
				t.Errorf("%s: <%s %s=%q>", name, token.Data, a.Key, a.Val)
			}
		}
		switch {
		case slices.Contains([]string{"script", "link", "iframe", "img", "object"}, token.Data) && kind != html.TextToken:
			t.Errorf("%s: has <%s>", name, token.Data)
		case kind == html.StartTagToken && token.Data != "meta":
			open = append(open, token.Data)
		case kind == html.EndTagToken:
			if len(open) == 0 || open[len(open)-1] != token.Data {
				t.Fatalf("%s: </%s> closes %v", name, token.Data, open)
			}
			open = open[:len(open)-1]
		case kind == html.TextToken && (strings.Contains(token.Data, "@import") || strings.Contains(token.Data, "url(")):
			t.Errorf("%s: the style loads something", name)
		}
	}
}

func TestWrongAnswersComeFirst(t *testing.T) {
	page, err := Page(wrong(), nil)
	if err != nil {
		t.Fatal(err)
	}
	text := string(page)
	alert, figures := strings.Index(text, `role="alert"`), strings.Index(text, `id="recommendation"`)
	if alert < 0 || alert > figures || !strings.Contains(text[alert:figures], "lost 3 acknowledged writes") {
		t.Error("the page does not begin with the broken promises")
	}
	if !strings.Contains(text, "vsr ✗") || strings.Contains(text, "raft ✗") {
		t.Error("expected a mark on the wrong engine only")
	}
	if !strings.Contains(text, "round 2 is not counted: node n2 ended unasked") {
		t.Error("the page does not mention the round that is not counted")
	}
}

// Names come from files and command lines, which may contain HTML.
func TestNamesAreEscaped(t *testing.T) {
	const evil = `</title></svg><script src="http://x/">alert(1)</script>"'`
	engines := slices.Clone(planted.Two)
	engines[0].Name = evil
	r := planted.Result(engines, planted.Options{Clients: []int{1}, Rates: []float64{1000}, Faults: []string{evil}, Ways: []string{"log"}, Rounds: 2})
	r.Problems, r.Command, r.Work.Machine = []string{evil}, []string{evil}, evil
	r.Engines[0].Settings = map[string]string{evil: evil}
	r.Faults[0].Rounds[0].Marks[0].What = evil
	page, err := Page(r, r)
	if err != nil {
		t.Fatal(err)
	}
	check(t, "evil", page)
	if !strings.Contains(string(page), "&lt;script") {
		t.Error("the name is missing")
	}
}

func TestWriteReplacesThePage(t *testing.T) {
	dir := t.TempDir()
	now, old := planted.Result(planted.Two, planted.Options{Clients: []int{1}, Rounds: 3}), planted.Result(planted.Two, planted.Options{Clients: []int{1}, Rounds: 3, Seed: 2})
	for _, baseline := range []*compare.Result{nil, old} {
		if err := Write(dir, now, baseline); err != nil {
			t.Fatal(err)
		}
	}
	page, err := os.ReadFile(filepath.Join(dir, File))
	if err != nil || !strings.Contains(string(page), "Since the baseline") {
		t.Errorf("the second page is missing: %v", err)
	}
	if left, _ := os.ReadDir(dir); len(left) != 1 {
		t.Errorf("other files are left: %v", left)
	}
	old.Loads[0].Rounds, now.Loads[0].Rounds = nil, nil // a figure that is missing
	if page, err := Page(now, old); err != nil || strings.Contains(string(page), "NaN") {
		t.Errorf("a figure that is missing: %v", err)
	}
	old.Format++
	if err := Write(dir, now, old); err == nil {
		t.Error("a baseline of another format was accepted")
	}
}

func TestCommandIsForAShell(t *testing.T) {
	if got, want := command([]string{"diarchy", "--a=b", "it's", ""}), `diarchy --a=b 'it'\''s' ''`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestNotesFitBesideTheirUnit(t *testing.T) {
	const note = "no write for 2.6 s in this round, then up to 18,300 operations a second at once"
	if got := shortenNote(note, wide); got != note {
		t.Errorf("a wide page says %q", got)
	}
	if got := shortenNote(note, narrow-100); got != "no write for 2.6 s in this round" {
		t.Errorf("a phone says %q", got)
	}
}

func TestEachVerdictIsSaidOnce(t *testing.T) {
	for _, name := range []string{"two", "once"} {
		r := kinds()[name]
		page, err := Page(r, nil)
		if err != nil {
			t.Fatal(err)
		}
		text := visibleText(page)
		sentences := []string{compare.Recommend(r).Text}
		for _, f := range compare.Judge(r) {
			sentences = append(sentences, f.Text)
		}
		for _, s := range sentences {
			if n := strings.Count(text, s); n != 1 {
				t.Errorf("%s: %d times %q", name, n, s)
			}
		}
		if n := strings.Count(text, "one round") + strings.Count(text, "few rounds"); n > 1 {
			t.Errorf("%s: the page says %d times that it has too few rounds", name, n)
		}
	}
}
