package explorer

import "slices"

// shrinker looks for fewer and simpler events that fail the same check.
type shrinker struct {
	setup
	check  string
	events []event
	tries  int
}

// triesMax bounds the time for shrinking.
const triesMax = 6000

func (s *shrinker) replay(events []event, told *story) *world {
	w := newWorld(s.setup, told)
	for _, e := range events {
		w.apply(e)
	}
	if s.check == progress {
		w.checkProgress()
	}
	return w
}

// try adopts the events if they still fail. Those that do nothing are dropped.
func (s *shrinker) try(events []event) bool {
	if s.tries >= triesMax {
		return false
	}
	s.tries++
	w := s.replay(events, nil)
	if w.violation == nil || w.violation.check != s.check || len(w.events) > len(s.events) {
		return false
	}
	s.events = w.events
	return true
}

func (s *shrinker) shrink() {
	s.try(slices.DeleteFunc(slices.Clone(s.events), func(e event) bool { return slices.Contains(s.chatter, e.name) }))
	for before := 0; before != len(s.events); {
		before = len(s.events)
		s.removeRuns()
		s.simplify()
		s.removeRuns()
		s.removePairs()
	}
}

// removeRuns removes consecutive events, first many and then few.
func (s *shrinker) removeRuns() {
	for size := len(s.events) / 2; size > 0; size = size * 2 / 3 {
		for at := len(s.events) - size; at >= 0; at -= max(1, size/3) {
			if at+size <= len(s.events) {
				s.try(slices.Delete(slices.Clone(s.events), at, at+size))
			}
		}
	}
}

// removePairs removes two events that are needed only because of each other.
func (s *shrinker) removePairs() {
	const eventsMax = 50
	for i := 0; i < len(s.events) && len(s.events) <= eventsMax; i++ {
		for j := len(s.events) - 1; j > i; j-- {
			if j < len(s.events) {
				s.try(slices.Delete(slices.Delete(slices.Clone(s.events), j, j+1), i, i+1))
			}
		}
	}
}

// simplify changes events so that others may become unnecessary.
func (s *shrinker) simplify() {
	changes := []func(*event){
		func(e *event) { e.isBatched = false },
		func(e *event) { e.isSlow = false },
		func(e *event) { e.cause = -1 },
		func(e *event) {
			if e.action == tick {
				e.count = timeoutTicks
			}
		},
		func(e *event) {
			if e.action == propose {
				e.count = max(1, e.count-1)
			}
		},
	}
	for _, change := range changes {
		for i := 0; i < len(s.events); i++ {
			events := slices.Clone(s.events)
			change(&events[i])
			if events[i] != s.events[i] {
				s.try(events)
			}
		}
	}
}

// explain shrinks a run that has failed, and tells it.
func explain(failed *world) *Failure {
	s := &shrinker{setup: failed.setup, check: failed.violation.check, events: failed.events}
	s.shrink()
	told := newStory(s.setup)
	v := s.replay(s.events, told).violation
	if again := s.replay(s.events, nil).violation; v == nil || again == nil || *v != *again {
		v = &violation{failed.violation.check, failed.violation.text + "\nThe run does not repeat, so this story may not show the bug. The protocol must not depend " +
			"on a clock, a global variable, the order of a map, or other randomness than Env.Rand."}
	}
	return told.failure(v)
}
