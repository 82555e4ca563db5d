package hunt

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/base/files/durable"
)

// totals are the results of a hunt, and of the earlier ones that it continues.
type totals struct {
	// Next is the lowest seed that is not done, and Ahead are the higher ones that are.
	Next  uint64
	Ahead []uint64

	Runs     int
	Took     time.Duration
	Failures map[string]*failures // by check
	Counters map[string]int
}

// failures are those of one check.
type failures struct {
	Runs int
	// Seeds are the first few that failed, and File describes one of them.
	Seeds []uint64
	File  string
}

func newTotals() *totals {
	return &totals{Failures: map[string]*failures{}, Counters: map[string]int{}}
}

// loadTotals returns empty totals if the file does not exist.
func loadTotals(path string) (*totals, error) {
	t := newTotals()
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return t, nil
	} else if err != nil {
		return nil, err
	}
	err = json.Unmarshal(text, t)
	if err != nil || t.Failures == nil || t.Counters == nil || slices.Contains(slices.Collect(maps.Values(t.Failures)), nil) {
		return nil, fmt.Errorf("%s is damaged; remove it to begin again", path)
	}
	return t, nil
}

func (t *totals) save(path string) error {
	text, _ := json.MarshalIndent(t, "", "  ") // numbers and strings
	return durable.WriteFile(path, text)
}

// add counts a run.
func (t *totals) add(o outcome) {
	t.Runs++
	for name, n := range o.counters() {
		t.Counters[name] += n
	}
	if o.check == "" {
		return
	}
	if t.Failures[o.check] == nil {
		t.Failures[o.check] = &failures{}
	}
	f := t.Failures[o.check]
	if f.Runs++; len(f.Seeds) < 5 && !slices.Contains(f.Seeds, o.plan.Seed) {
		f.Seeds = append(f.Seeds, o.plan.Seed)
	}
}

// done notes that a seed need not be run again.
func (t *totals) done(seed uint64) {
	t.Ahead = append(t.Ahead, seed)
	t.skipTo(t.Next)
}

// skipTo moves Next to the lowest seed from the given one that is not done.
func (t *totals) skipTo(seed uint64) {
	for t.Next = max(t.Next, seed); slices.Contains(t.Ahead, t.Next); {
		t.Next++
	}
	t.Ahead = slices.DeleteFunc(t.Ahead, func(s uint64) bool { return s < t.Next })
}

// summary is for a person. It lists those of the counters that are still zero.
func (t *totals) summary(counters []string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d runs in %v, which is %.0f an hour\n", t.Runs, t.Took.Round(time.Second), float64(t.Runs)/max(t.Took, 1).Hours())
	var unsafe, excused int
	for check, f := range t.Failures {
		if excuses[check] == "" {
			unsafe += f.Runs
		} else {
			excused += f.Runs
		}
	}
	fmt.Fprintf(&b, "failures of safety: %d; of excused checks: %d\n", unsafe, excused)
	for _, check := range slices.Sorted(maps.Keys(t.Failures)) {
		f, verdict := t.Failures[check], cmp.Or(excuses[check], "FAILED")
		fmt.Fprintf(&b, "%6d %s: %s; seeds %v\n", f.Runs, verdict, check, f.Seeds)
		if f.File != "" {
			fmt.Fprintf(&b, "       %s\n", f.File)
		}
	}
	never := slices.DeleteFunc(slices.Clone(counters), func(name string) bool { return t.Counters[name] > 0 })
	if slices.Sort(never); len(never) > 0 {
		fmt.Fprintf(&b, "never happened: %s\n", strings.Join(slices.Compact(never), "; "))
	}
	return b.String()
}
