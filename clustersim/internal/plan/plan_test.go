package plan

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/level"
)

var (
	engines = []Engine{{Name: "a"}, {Name: "b"}}
	always  = Kind{Name: "always", OneIn: 1, Most: 3, Shortest: time.Millisecond, Longest: time.Second}
	rarely  = Kind{Name: "rarely", OneIn: 4, Most: 1, Shortest: time.Second, Longest: time.Second}
	never   = Kind{Name: "never"}
)

func TestASeedFixesItsPlan(t *testing.T) {
	rare := 0
	for seed := range uint64(400) {
		p := Draw(seed, engines, []Kind{never, rarely, always})
		if !slices.IsSortedFunc(p.Steps, func(a, b Step) int { return cmp.Compare(a.At, b.At) }) {
			t.Fatalf("the steps are not in order: %v", p.Steps)
		}
		var stored Plan
		if text, _ := json.Marshal(p); json.Unmarshal(text, &stored) != nil || !reflect.DeepEqual(stored, p) {
			t.Fatalf("%+v is stored as %s", p, text)
		}

		all := len(p.Steps)
		p.Steps = slices.DeleteFunc(p.Steps, func(s Step) bool { return s.Kind == rarely.Name })
		rare += all - len(p.Steps)
		if alone := Draw(seed, engines, []Kind{always}); !reflect.DeepEqual(alone, p) {
			t.Fatalf("other kinds have changed\n%+v into\n%+v", alone, p)
		}
		if n := len(p.Steps); n < 1 || n > always.Most {
			t.Fatalf("%d steps of one kind", n)
		}
		for _, s := range p.Steps {
			if s.At < 0 || s.At > Length+time.Second || s.For < always.Shortest || s.For > always.Longest {
				t.Fatalf("%+v is outside its limits", s)
			}
		}
	}
	if rare < 60 || rare > 110 {
		t.Errorf("%d of 400 runs have a kind that about 85 should have", rare)
	}
}

func TestCalmRunsGiveAStepItsTime(t *testing.T) {
	kinds := []Kind{{Name: "long task", OneIn: 1, Most: 1, Shortest: time.Second, Longest: 25 * time.Second}}
	for i := range 60 {
		kinds = append(kinds, Kind{Name: fmt.Sprint("fault ", i), OneIn: 3, Most: 1})
	}
	calm := 0
	for seed := range uint64(400) {
		steps := Draw(seed, engines, kinds).Steps
		task := steps[slices.IndexFunc(steps, func(s Step) bool { return s.Kind == "long task" })]
		if len(steps) < 10 && task.For > 20*time.Second && task.At+task.For <= Length+time.Second {
			calm++
		}
	}
	if calm < 50 || calm > 110 {
		t.Errorf("%d of 400 runs have few faults and time for the task, expected about 80", calm)
	}
}

func TestClustersFormAtEachEarlierLevel(t *testing.T) {
	runs := map[int]int{}
	for seed := range uint64(400) {
		runs[Draw(seed, engines, nil).Setup.Level]++
	}
	for l := earliestLevel; l < level.Max; l++ {
		if runs[l] == 0 {
			t.Errorf("no cluster forms at level %d: %v", l, runs)
		}
	}
}
