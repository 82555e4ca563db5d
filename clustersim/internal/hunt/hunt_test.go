package hunt

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

var fakeSimulator = Simulator{
	Engines:  []plan.Engine{{Name: "e"}},
	Kinds:    []plan.Kind{{Name: "power cut", OneIn: 1, Most: 1}, {Name: "cut link", OneIn: 1, Most: 1}, {Name: "rare", OneIn: 1 << 30, Most: 1}},
	Counters: []string{"common path", "rare path"},
}

// recorder is a test that only takes notes.
type recorder struct {
	mu           sync.Mutex
	logs, errors string
	plans        []plan.Plan
	cleanups     []func()
}

func (r *recorder) Name() string                { return "TestIt" }
func (r *recorder) Deadline() (time.Time, bool) { return time.Now().Add(time.Hour), true }
func (r *recorder) Cleanup(f func())            { r.cleanups = append(r.cleanups, f) }

func (r *recorder) Logf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.logs += fmt.Sprintf(format+"\n", args...)
}

func (r *recorder) Errorf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.errors += fmt.Sprintf(format+"\n", args...)
}

// hunted hunts with runs that fail the check that "fails" returns, or cannot be made if that is "error".
func hunted(dir, text string, fails func(plan.Plan) string) (*recorder, error) {
	r := &recorder{}
	defer func() {
		for _, f := range r.cleanups {
			f()
		}
	}()
	o, err := parseOptions(fmt.Sprintf(`"dir=%s"  workers=3 %s`, dir, text))
	if err != nil {
		return r, err
	}
	h, err := newHunt(r, fakeSimulator, o)
	if err != nil {
		return r, err
	}
	h.run = func(p plan.Plan) (outcome, error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.plans = append(r.plans, p)
		output := fmt.Sprintf("L\t0\tn1\t%v\n", p) + "S\t0\trun\tthe faults begin\nC\t0\t2\tcommon path\nP\t60000000\t\t\n"
		if check := fails(p); check == "error" {
			return outcome{}, errors.New("no more processes")
		} else if check != "" {
			output += "F\t60000000\t" + check + "\tit does not\n"
		}
		o := judge(p, output, "", nil)
		o.digest = trace.Digest(o.lines)
		return o, nil
	}
	h.runAgain, h.origin = h.run, origin{"abc", "go1.26.1", "linux/amd64"}
	h.all()
	return r, nil
}

func mustHunt(t *testing.T, dir, text string, fails func(plan.Plan) string) *recorder {
	t.Helper()
	r, err := hunted(dir, text, fails)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func passes(plan.Plan) string { return "" }

func (r *recorder) seeds() (seeds []uint64) {
	for _, p := range r.plans {
		seeds = append(seeds, p.Seed)
	}
	slices.Sort(seeds)
	return seeds
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, p := range parts {
		if !strings.Contains(text, p) {
			t.Errorf("%q is missing in\n%s", p, text)
		}
	}
}

func TestAHuntGoesOnWhereItStopped(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "my runs")
	r := mustHunt(t, dir, "time=30m seeds=1-6", func(p plan.Plan) string { return map[uint64]string{3: "error"}[p.Seed] })
	contains(t, r.errors, "cannot go on: no more processes")
	more := mustHunt(t, dir, "time=30m seeds=1-9", passes)
	r.plans = append(r.plans, more.plans...)
	if want := []uint64{1, 2, 3, 3, 4, 5, 6, 7, 8, 9}; !slices.Equal(r.seeds(), want) || more.errors != "" {
		t.Errorf("seeds %v were run; %s", r.seeds(), more.errors)
	}
	contains(t, more.logs, "9 runs in", "never happened: rare path\n", "the next seed is 10")

	_, err := hunted(dir, "time=1m seeds=2", passes)
	contains(t, fmt.Sprint(err), "ask for higher ones")
	if r := mustHunt(t, dir, "seeds=2 repeat=2", passes); !slices.Equal(r.seeds(), []uint64{2, 2}) {
		t.Errorf("without a time, seeds %v were run", r.seeds())
	}
	if err := os.WriteFile(filepath.Join(dir, "testit", "totals.json"), []byte(`{"Failures":{"a":null}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err = hunted(dir, "time=1m", passes)
	contains(t, fmt.Sprint(err), "remove it to begin again")
}

func TestEachCheckGetsOneFileThatRunsAgain(t *testing.T) {
	dir := t.TempDir()
	fails := func(p plan.Plan) string {
		if p.Seed%2 == 0 && strings.Contains(kindsOf(p), "power cut") {
			return "it holds"
		}
		return ""
	}
	r := mustHunt(t, dir, "time=30m seeds=1-6", fails)
	path := filepath.Join(dir, "testit", "it-holds.txt")
	contains(t, r.errors, "FAILED: it holds", "The 1 below were enough", path)
	contains(t, r.logs, "6 runs in", "3 FAILED: it holds", path)
	if n := strings.Count(r.errors, "== Timeline"); n != 1 {
		t.Errorf("%d failures were explained", n)
	}

	r = mustHunt(t, dir, "time=30m seeds=1-8", fails)
	if contains(t, r.errors, "as in an earlier hunt"); len(r.plans) != 2 {
		t.Errorf("%d runs for two more seeds", len(r.plans))
	}

	r = mustHunt(t, t.TempDir(), `"file=`+path+`" repeat=5 shrink=0`, fails)
	if contains(t, r.logs, "5 FAILED: it holds"); len(r.plans) != 5 || kindsOf(r.plans[0]) != "power cut" {
		t.Errorf("the file was run as %+v", r.plans)
	}
}

func TestWhichFailuresCount(t *testing.T) {
	const back, lost = "it comes back", "a check that no list names"
	for name, c := range map[string]struct {
		options string
		fails   map[uint64][]string // the checks that the runs of a seed fail, one after the other
		runs    int
		errors  string // how they begin
		logs    string
	}{
		"none":                   {"", nil, 4, "", "failures of safety: 0; of excused checks: 0"},
		"safety, once":           {"", map[uint64][]string{2: {lost}}, 4, mark.Unsafe, "failures of safety: 1; of excused checks: 0"},
		"excused, once":          {"", map[uint64][]string{2: {back}}, 5, "", mark.Excused + "seed 2"},
		"the seed fails again":   {"", map[uint64][]string{2: {back, back}}, 5, mark.Repeated, "failures of safety: 0; of excused checks: 2"},
		"safety in the second":   {"", map[uint64][]string{2: {back, lost}}, 5, mark.Unsafe, "failures of safety: 1; of excused checks: 1"},
		"two seeds":              {"", map[uint64][]string{2: {back}, 3: {"the cluster forms"}}, 6, mark.Repeated, "1 slow to come back: it comes back"},
		"two seeds, with a time": {"time=30m", map[uint64][]string{2: {back}, 3: {back}}, 6, "", mark.Excused + "seed 3"},
		"again, with a time":     {"time=30m", map[uint64][]string{2: {back, back}}, 5, mark.Repeated, ""},
		"a leak":                 {"", map[uint64][]string{2: {"files are bounded"}}, 4, "seed 2 fails", "failures of safety: 0"},
		"known=fail":             {"known=fail", map[uint64][]string{2: {back}}, 4, "seed 2 fails", ""},
		"repeated on purpose":    {"repeat=2", map[uint64][]string{2: {back}}, 8, "seed 2 fails", ""},
	} {
		t.Run(name, func(t *testing.T) {
			r := mustHunt(t, t.TempDir(), "seeds=1-4 shrink=0 "+c.options, func(p plan.Plan) (check string) {
				if left := c.fails[p.Seed]; len(left) > 0 {
					check, c.fails[p.Seed] = left[0], left[1:]
				}
				return check
			})
			if !strings.HasPrefix(r.errors, c.errors) || (r.errors == "") != (c.errors == "") || len(r.plans) != c.runs {
				t.Errorf("%d runs, and the errors %q; expected %d and %q", len(r.plans), r.errors, c.runs, c.errors)
			}
			contains(t, r.logs, c.logs)
		})
	}
}

func TestAnExcusedFailureHidesNoOther(t *testing.T) {
	const back, forms, once = "F\t1\tit comes back\t\n", "F\t2\tthe cluster forms\t\n", "F\t3\texactly once\t\n"
	for output, want := range map[string]string{
		back + forms:              "it comes back",
		back + forms + once:       "exactly once",
		once + back:               "exactly once",
		back + "panic: planted\n": checkPanic + "Go's runtime",
	} {
		if got := judge(plan.Plan{}, output, "", nil).check; got != want {
			t.Errorf("%q fails %q, expected %q", output, got, want)
		}
	}
}

func TestOptionsChooseTheKindsAndKeepRuns(t *testing.T) {
	dir := t.TempDir()
	for text, want := range map[string]string{"kinds=rare": "rare", "without=power-cut": "cut link"} {
		if r := mustHunt(t, dir, text+" seeds=7 keep=all", passes); kindsOf(r.plans[0]) != want {
			t.Errorf("%s gives %v", text, r.plans[0].Steps)
		}
	}
	text, _ := os.ReadFile(filepath.Join(dir, "testit", "seed-7-run-1.txt"))
	contains(t, string(text), "PASSED", "== Timeline")

	dir = t.TempDir()
	mustHunt(t, dir, "seeds=1-3 shrink=0 keep=failures", func(p plan.Plan) string { return map[uint64]string{1: "it works", 3: "it works"}[p.Seed] })
	if kept, _ := filepath.Glob(filepath.Join(dir, "testit", "seed-*")); len(kept) != 2 {
		t.Errorf("two failures of one check have left %v", kept)
	}
}

func TestWrongOptionsNameTheNextStep(t *testing.T) {
	for text, want := range map[string]string{
		"help":               "takes these options",
		"seed=1":             "no such option",
		"seeds=5-1":          "from the lower to the higher",
		"seeds=5-":           "add a time",
		"time=10":            "such as 90s",
		"time=2h":            "add -timeout 0",
		"workers=0":          "a number from 1",
		"file=":              "the value is missing",
		"file=x seeds=1":     "leave out seeds",
		"file=missing":       "a relative path begins at",
		"file=hunt_test.go":  "it has no plan",
		"exact=1":            "must be on or off",
		"exact=off verify=1": "only exact runs can be verified",
		"keep=1":             "must be failures or all",
		"kinds=power,x":      "choose from power-cut, cut-link, rare",
		`dir="a b" shrink=0`: "in double quotes",
	} {
		r, err := hunted(t.TempDir(), text, passes)
		if contains(t, fmt.Sprint(err), want); len(r.plans) > 0 {
			t.Errorf("%s has made runs", text)
		}
	}
}
