package hunt

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
)

// failedAt is a failure of a plan with one step in each second, of the kinds a, b, c and so on.
func failedAt(at time.Duration, steps int) outcome {
	o := outcome{check: "it holds", at: at, lines: []trace.Line{{Kind: trace.Step, Text: trace.FaultsBegin}}}
	for i := range steps {
		o.plan.Steps = append(o.plan.Steps, plan.Step{Kind: string(rune('a' + i)), At: time.Duration(i+1) * time.Second})
	}
	return o
}

func kindsOf(p plan.Plan) (all string) {
	for _, s := range p.Steps {
		all += s.Kind
	}
	return all
}

// failsWith fails one in so many runs that have all the needed kinds. Others fail another check.
func failsWith(needed string, oneIn int, r *rand.Rand) func(plan.Plan) (outcome, bool) {
	return func(p plan.Plan) (outcome, bool) {
		lacks := func(kind rune) bool { return !strings.ContainsRune(kindsOf(p), kind) }
		if slices.ContainsFunc([]rune(needed), lacks) || r.IntN(oneIn) != 0 {
			return outcome{plan: p, check: "another check"}, true
		}
		return outcome{plan: p, check: "it holds"}, true
	}
}

func TestShrinkLeavesTheStepsThatMatter(t *testing.T) {
	for _, needed := range []string{"", "a", "t", "cq", "abc", "adgkt"} {
		s := shrink(failedAt(time.Minute, 20), failsWith(needed, 1, plan.Rand(1, "")))
		if kindsOf(s.plan) != needed || s.check != "it holds" || s.after != (rate{4, 4}) || s.cutShort {
			t.Errorf("%q matter, but %q are left: %s", needed, kindsOf(s.plan), s.account())
		}
	}
}

func TestShrinkCopesWithRunsThatFailByChance(t *testing.T) {
	shortest := 0
	for seed := range uint64(100) {
		s := shrink(failedAt(time.Minute, 20), failsWith("cq", 3, plan.Rand(seed, "")))
		left := kindsOf(s.plan)
		if !strings.Contains(left, "c") || !strings.Contains(left, "q") {
			t.Fatalf("%q are left, which never fail", left)
		}
		if len(left) <= 3 {
			shortest++
		}
	}
	if shortest < 85 {
		t.Errorf("only %d of 100 failures have at most one step too many", shortest)
	}
}

func TestShrinkSaysWhatItDoesNotKnow(t *testing.T) {
	s := shrink(failedAt(3500*time.Millisecond, 20), failsWith("z", 1, nil))
	if len(s.plan.Steps) != 20 || !strings.Contains(s.account(), "20 steps, 3 had begun") || !strings.Contains(s.account(), "in 0 of 12 runs") {
		t.Errorf("a failure that never comes again keeps %q: %s", kindsOf(s.plan), s.account())
	}

	budget, run := 8, failsWith("cq", 1, plan.Rand(1, ""))
	s = shrink(failedAt(time.Minute, 20), func(p plan.Plan) (outcome, bool) {
		if budget--; budget < 0 {
			return outcome{}, false
		}
		return run(p)
	})
	if s.check != "it holds" || !strings.Contains(s.account(), "Fewer may be enough") {
		t.Errorf("after the budget, %q is said of the check %q", s.account(), s.check)
	}
}
