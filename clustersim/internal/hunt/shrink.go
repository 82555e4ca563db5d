package hunt

import (
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
)

// A rate is measured in mostTries runs, or until enoughFailures have failed.
const (
	mostTries      = 12
	enoughFailures = 4
)

// rate says how often a plan has failed again.
type rate struct{ failed, runs int }

func (r rate) String() string {
	if r.runs == 0 {
		return "were not run again"
	}
	return fmt.Sprintf("failed this check again in %d of %d runs", r.failed, r.runs)
}

// shrunk is a failure with as few steps as were found to cause it. Its plan is always the one
// that was run, so that it replays.
type shrunk struct {
	outcome
	// drawn is the number of steps at first. before is the rate with those that had begun at the
	// failure, and after the rate with the steps that are left.
	drawn, begun  int
	before, after rate
	// cutShort is true if the budget ended before every step had been tried.
	cutShort bool
}

// shrinker looks for fewer steps that fail the same check. Any change of the steps changes the
// order of goroutines too, so one run that passes proves little: a step is kept only after several
// schedules have passed without it.
type shrinker struct {
	// run reports false if the budget is used up.
	run func(plan.Plan) (outcome, bool)
	// schedule is that of the latest run. Each run gets a new one.
	schedule uint64
	shrunk
}

func shrink(failure outcome, run func(plan.Plan) (outcome, bool)) shrunk {
	s := shrinker{run, failure.plan.Schedule, shrunk{outcome: failure, drawn: len(failure.plan.Steps)}}
	begun := failure.begun()
	s.begun = len(begun)
	if s.before = s.try(begun, mostTries, enoughFailures); s.before.failed == 0 {
		return s.shrunk
	}
	// If the missing steps do not matter, one of so many runs fails in about 9 of 10 cases.
	tries := min(mostTries, (5*s.before.runs/s.before.failed-2)/2)
	for size := len(s.plan.Steps); size > 0 && !s.cutShort; size = min(size, 2*len(s.plan.Steps)) / 2 {
		for end := len(s.plan.Steps); end > 0; end = min(end-size, len(s.plan.Steps)) {
			s.try(slices.Delete(slices.Clone(s.plan.Steps), max(0, end-size), end), tries, 1)
		}
	}
	if cutShort := s.cutShort; len(s.plan.Steps) < s.begun {
		s.after = s.try(s.plan.Steps, mostTries, enoughFailures)
		s.cutShort = cutShort
	}
	return s.shrunk
}

// try runs some steps until enough runs have failed. It keeps the latest such failure.
func (s *shrinker) try(steps []plan.Step, tries, enough int) (r rate) {
	p := s.plan
	p.Steps = steps
	for ; r.runs < tries && r.failed < enough; r.runs++ {
		s.schedule++
		p.Schedule = s.schedule
		o, ok := s.run(p)
		if !ok {
			s.cutShort = true
			break
		}
		if o.check == s.check {
			s.outcome = o
			r.failed++
		}
	}
	return r
}

// account says how the steps were found.
func (s shrunk) account() string {
	text := fmt.Sprintf("Of the plan's %d steps, %d had begun at the first failure. They %v.", s.drawn, s.begun, s.before)
	if n := len(s.plan.Steps); n > s.begun {
		text += "\nAll are below, because an exact replay needs them."
	} else if n == 0 && s.begun > 0 {
		text += fmt.Sprintf("\nThe run in this file needed none of them. Runs without steps %v.", s.after)
	} else if n < s.begun {
		text += fmt.Sprintf("\nThe %d below were enough for the run in this file, and %v.", n, s.after)
	}
	if s.cutShort {
		text += "\nFewer may be enough: run this file with more time for shrinking, as in shrink=10m."
	}
	return text
}
