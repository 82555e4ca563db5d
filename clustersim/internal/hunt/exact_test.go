package hunt

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
)

func (r *recorder) schedules() (all []uint64) {
	for _, p := range r.plans {
		all = append(all, p.Schedule)
	}
	slices.Sort(all)
	return all
}

// failsOnSchedule fails a check only in runs with that schedule.
func failsOnSchedule(schedule uint64, check string) func(plan.Plan) string {
	return func(p plan.Plan) string { return map[uint64]string{schedule: check}[p.Schedule] }
}

func TestFurtherRunsOfAPlanHaveOtherSchedules(t *testing.T) {
	r := mustHunt(t, t.TempDir(), "seeds=1 repeat=3", passes)
	if !slices.Equal(r.schedules(), []uint64{0, 1, 2}) {
		t.Errorf("repeat has the schedules %v", r.schedules())
	}
	contains(t, r.logs, "seed 1, schedule 2, digest ")

	r = mustHunt(t, t.TempDir(), "seeds=1", failsOnSchedule(0, "it comes back"))
	if !slices.Equal(r.schedules(), []uint64{0, 1}) || r.errors != "" {
		t.Errorf("an excused failure has the schedules %v; %s", r.schedules(), r.errors)
	}

	r = mustHunt(t, t.TempDir(), "seeds=1", func(plan.Plan) string { return "it holds" })
	if all := r.schedules(); len(all) < 3 || len(slices.Compact(all)) != len(r.plans) {
		t.Errorf("the shrinker has the schedules %v", r.schedules())
	}
}

func TestAFileReplaysItsRun(t *testing.T) {
	for name, fails := range map[string]func(plan.Plan) string{
		"never again": failsOnSchedule(0, "it holds"),
		"shortened": func(p plan.Plan) string {
			return map[bool]string{true: "it holds"}[p.Schedule%2 == 0 && strings.Contains(kindsOf(p), "power cut")]
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			first := mustHunt(t, dir, "seeds=1", fails)
			path, output := filepath.Join(dir, "testit", "it-holds.txt"), filepath.Join(dir, "output")
			contains(t, first.errors, "GOTOOLCHAIN=go1.26.1 CLUSTERSIM='", "Digest:    ", "Commit:    abc\nGo:        go1.26.1\nProcessor: linux/amd64")
			if err := os.WriteFile(output, []byte(strings.ReplaceAll(first.errors, "\n", "\n    ")), 0o600); err != nil {
				t.Fatal(err)
			}
			for _, file := range []string{path, output} {
				option := fmt.Sprintf(`"file=%s" shrink=0`, file)
				r := mustHunt(t, t.TempDir(), option, fails)
				contains(t, r.logs, "an exact replay", "1 FAILED: it holds")
				contains(t, mustHunt(t, t.TempDir(), option, passes).logs, "NOT the run in", "Commit:    abc")
			}
		})
	}
}

func TestARunThatIsNotExactSaysSo(t *testing.T) {
	text := (&hunt{t: &recorder{}}).howToRepeat(outcome{}, "my file")
	if contains(t, text, `'"file=my file" exact=off repeat=10`, "will differ"); readDigest(text) != "" {
		t.Errorf("it has a digest:\n%s", text)
	}
}

func TestVerifyFindsARunThatDiffers(t *testing.T) {
	r := mustHunt(t, t.TempDir(), "seeds=5-9 verify=2", passes)
	if !slices.Equal(r.seeds(), []uint64{5, 5, 6, 6, 7, 8, 9}) || slices.Max(r.schedules()) != 0 || r.errors != "" {
		t.Errorf("seeds %v were run, with the schedules %v; %s", r.seeds(), r.schedules(), r.errors)
	}
	runs := 0
	r = mustHunt(t, t.TempDir(), "seeds=5 verify=1", func(plan.Plan) string {
		runs++
		return map[int]string{2: "it holds"}[runs]
	})
	contains(t, r.errors, "seed 5 does not replay exactly", "(the end)\nF 1m0s it holds")
}

func TestAnOverlayThatDoesNotFit(t *testing.T) {
	fits := func(string) (program, error) { return program{path: "exact"}, nil }
	misfits := func(string) (program, error) { return program{}, errors.New("this is go1.99") }
	plain := func(string) (program, error) { return program{path: "plain"}, nil }
	for _, c := range []struct {
		options string
		exact   builder
		path    string // "" for an error
		warns   bool
	}{
		{"", fits, "exact", false},
		{"", misfits, "plain", true},
		{"exact=off", fits, "plain", false},
		{"exact=on", misfits, "", false},
		{"verify=1", misfits, "", false},
	} {
		o, _ := parseOptions(c.options)
		r := &recorder{}
		p, err := build(r, o.exact, "", c.exact, plain)
		if p.path != c.path || (err != nil) != (c.path == "") || strings.Contains(r.logs, "go1.99") != c.warns {
			t.Errorf("%q builds %q, %v, and logs %q", c.options, p.path, err, r.logs)
		}
	}
}
