package vsr_test

import (
	"flag"
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

var traceAll = flag.Bool("search.messages", false, "the trace of a failed search shows every message and every sync")

// search visits every run from one world with at most a number of deviations, depth first.
type search struct {
	root    *world
	seen    map[uint64]struct{}
	path    []turn // the deviations of the current run
	failure string // of the first run that failed, with its trace
	searchCounts
}

type searchCounts struct {
	runs    int // that reached the final check; other runs end in a state that was seen before
	excused int // runs in which the group lost its majority
	inputs  int // to the core; the checks run after each one
}

func (c *searchCounts) add(o searchCounts) {
	c.runs, c.excused, c.inputs = c.runs+o.runs, c.excused+o.excused, c.inputs+o.inputs
}

func (c searchCounts) String() string {
	return fmt.Sprintf("%d runs (%d without a majority), %d states checked", c.runs, c.excused, c.inputs)
}

// turn is a deviation, made after a number of moves.
type turn struct {
	after int
	move
}

// searchFrom tries the runs with fewer deviations first, so that a trace has as few as possible.
func searchFrom(root *world, deviations int) *search {
	s := &search{root: root}
	for k := 0; k <= deviations && s.failure == ""; k++ {
		s.seen, s.searchCounts, root.inputs = map[uint64]struct{}{}, searchCounts{}, 0
		w := root.fork()
		w.left = k
		s.explore(w)
		s.inputs = root.inputs
	}
	return s
}

// explore follows the fair schedule to the end of the scenario, and branches off before each move.
func (s *search) explore(w *world) {
	for first := true; !w.failed(); first = false {
		next, busy := w.pendingMove()
		// Hashing costs more than a move, so a run without deviations left is compared only now and then.
		if (first || !busy || w.left > 0) && !s.visit(w) {
			return
		}
		if w.left > 0 {
			if s.branch(w, next); s.failure != "" {
				return
			}
		}
		if !busy && len(w.agenda) == 0 {
			s.runs++
			if !w.finish(len(s.path)) {
				s.excused++
			}
			break
		}
		w.play(next)
	}
	if w.failed() {
		s.failure = s.replay()
	}
}

func (s *search) branch(w *world, next move) {
	for _, m := range w.deviations(next) {
		s.path = append(s.path, turn{w.moves, m})
		c := w.fork()
		c.left--
		c.play(m)
		if s.explore(c); s.failure != "" {
			return
		}
		s.path = s.path[:len(s.path)-1]
	}
}

// visit returns false if the state was reached before, with at least as many deviations left.
func (s *search) visit(w *world) bool {
	state := w.hash()
	for left := w.left; left >= 0; left-- {
		key := state
		if left > 0 {
			key = mixHash(state, w.sentHash(), uint64(left))
		}
		if _, ok := s.seen[key]; ok {
			return left < w.left
		}
		s.seen[key] = struct{}{}
	}
	return true
}

// play makes a move, and turns a failed assertion of the core into a failed check.
func (w *world) play(m move) {
	defer w.recoverAsFailure()
	if w.tracing && (*traceAll || m.action == doStep || m.action == doRelease) {
		w.note("%s", w.describe(m))
	}
	if w.moves++; w.moves > movesMax {
		w.props().fail("progress", "messages answer one another without end")
	}
	w.run(m)
}

// finish runs the final check of a run with a number of deviations.
func (w *world) finish(deviations int) bool {
	defer w.recoverAsFailure()
	w.left = 0
	return w.checkProgress(deviations < 2)
}

func (w *world) recoverAsFailure() {
	if r := recover(); r != nil {
		w.props().fail("panic", "%v", r)
	}
}

// replay repeats the current run with a trace, and returns the failure and the trace.
func (s *search) replay() string {
	w, path := s.root.fork(), s.path
	w.tracing = true
	defer func() { w.tracing = false }()
	for !w.failed() {
		next, busy := w.pendingMove()
		if len(path) > 0 && path[0].after == w.moves {
			next, path = path[0].move, path[1:]
			w.note("DEVIATION: %s", w.describeDeviation(next))
		} else if !busy && len(w.agenda) == 0 {
			w.finish(len(s.path))
			break
		}
		w.play(next)
	}
	if !w.failed() {
		panic("a failed run does not repeat: copies of a state share memory, or the core is not deterministic\n" + strings.Join(w.trace, "\n"))
	}
	return w.checks.broken[0] + "\n" + w.traceText()
}

// describeDeviation also says which move of the fair schedule a deviation precedes.
func (w *world) describeDeviation(m move) string {
	text := w.describe(m)
	if next, busy := w.pendingMove(); busy && m.message == nil {
		text += ", before: " + w.describe(next)
	}
	return text
}

// traceText returns the trace and the last state of each replica. It shortens a long wait.
func (w *world) traceText() string {
	const linesMax = 120
	lines := slices.Compact(w.trace)
	if len(lines) > linesMax && !*traceAll {
		lines = slices.Concat(lines[:linesMax-10], []string{"..."}, lines[len(lines)-10:])
	}
	for id := range w.ids {
		st := &w.hosts[id].status
		line := fmt.Sprintf("%s is %s: head=%d commit=%d applied=%d members=%s", letter(id), statusText(st), st.Head, st.Commit, st.Applied, membersText(&st.Members))
		if st.Phase != vsr.Normal && st.Trouble != "" {
			line += "; " + st.Trouble
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}
