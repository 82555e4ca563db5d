// Package explorer searches a protocol for bugs:
//
//	func TestExplore(t *testing.T) { explorer.Explore(t, paxos.Spec) }
//
// Audience: authors of engines.
//
// A run has one to five replicas in one goroutine. Its seed decides every delivery, loss, timeout, batch, sync, snapshot, power cut
// and leadership transfer, and whether a command fills a whole message. The replicas store, trim and install with the same code
// as in package runner. Most runs go through a series of short terms, in which each leader reaches only some replicas, and
// old messages arrive when their receiver campaigns or leads again. A run checks:
//
//   - agreement: all replicas commit the same value at an index, also after power cuts, and no command twice;
//   - durability: an acknowledged command stays at its index;
//   - reads: a read sees all that was acknowledged or read before it began;
//   - terms: a term has one leader, and a replica's term never falls, not even in a restart;
//   - progress: when the faults have ended, any majority commits and reads, answers all its clients, and catches up, while the
//     others stay down. So does the whole group. A protocol.Campaigner takes over before an election timeout has passed;
//   - the rules of protocol.Env, and that the protocol does not panic.
//
// Like the whole kit, these checks are for protocols with one leader and one log.
//
// A failure is shrunk to the events that it needs, told as a story, and drawn.
//
// Read explorer.go first, then world.go, and checks.go and progress.go. walk.go and terms.go draw the events.
// shrink.go and story.go explain a failure, and coverage.go a pass.
package explorer

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/enginekit/internal/node"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

const defaultRuns = 3000

// Explore makes 3,000 runs, with the seeds from 1 on, and fails the test at the first bug. It writes the bug's diagram to a temporary file.
// After a pass it prints how many runs had a second election, a snapshot and so on, and names the messages that none delivered.
// The environment variables EXPLORE_SEED and EXPLORE_RUNS set the first seed and the number of runs.
func Explore(t testing.TB, spec protocol.Spec) {
	t.Helper()
	f, covered, err := search(spec, numberFrom(t, "EXPLORE_SEED", 1), int(numberFrom(t, "EXPLORE_RUNS", defaultRuns)))
	if err != nil {
		t.Fatal(err)
	}
	if f == nil {
		fmt.Fprintf(os.Stderr, "%s: %s", t.Name(), covered.describe(spec)) // t.Log would show it only with -v
		return
	}
	picture, err := save(f)
	if err != nil {
		picture = "not saved: " + err.Error()
	}
	t.Fatalf("\n%s\ndiagram: %s\nreplay:  EXPLORE_SEED=%d EXPLORE_RUNS=1 go test -run '^%s$'", f, picture, f.Seed, t.Name())
}

func numberFrom(t testing.TB, variable string, otherwise uint64) uint64 {
	t.Helper()
	text := os.Getenv(variable)
	if text == "" {
		return otherwise
	}
	n, err := strconv.ParseUint(text, 10, 63)
	if err != nil || n == 0 {
		t.Fatalf("%s is %q: expected a positive number", variable, text)
	}
	return n
}

func save(f *Failure) (name string, err error) {
	file, err := os.CreateTemp("", fmt.Sprintf("explore-%d-*.svg", f.Seed))
	if err != nil {
		return "", err
	}
	if _, err := file.WriteString(f.Diagram); err != nil {
		_ = file.Close()
		return "", err
	}
	return file.Name(), file.Close()
}

// A Failure is a bug that a run has found.
type Failure struct {
	// Seed repeats the run and its shrinking.
	Seed uint64
	// Violation begins with the name of the check, such as "agreement:".
	Violation string
	// Story has an element for each event. A message that it does not deliver is lost or late.
	Story []string
	// Diagram is the story as an SVG file.
	Diagram string
}

// String returns the violation and the story.
func (f *Failure) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n\n", f.Violation)
	for i, event := range f.Story {
		fmt.Fprintf(&b, "%3d. %s\n", i+1, strings.ReplaceAll(event, "\n", "\n       "))
	}
	return b.String()
}

func (f *Failure) isOfProgress() bool { return strings.HasPrefix(f.Violation, progress+":") }

// isClearerThan prefers a failure of safety, whose story shows the harm, and then the shorter story.
func (f *Failure) isClearerThan(other *Failure) bool {
	if f.isOfProgress() != other.isOfProgress() {
		return other.isOfProgress()
	}
	return len(f.Story) < len(other.Story)
}

const (
	// A longer story than shortStory makes Search try further seeds, until it has shrunk failuresMax failures.
	shortStory  = 25
	failuresMax = 8
	// safetyRuns is for how many runs after a failure of progress it looks for one of safety. One bug often causes both.
	safetyRuns = 300
)

// Search is Explore without a test. It makes so many runs, and returns nil if none fails. If a failure is one of progress,
// or its story is long, it looks for a clearer one in the next runs. The error is for an invalid Spec.
func Search(spec protocol.Spec, firstSeed uint64, runs int) (*Failure, error) {
	f, _, err := search(spec, firstSeed, runs)
	return f, err
}

func newSetup(spec protocol.Spec) (setup, error) {
	messages, err := node.Check(spec)
	if err != nil {
		return setup{}, err
	}
	s := setup{spec: spec, codec: messages}
	s.chatter = findChatter(s)
	return s, nil
}

func search(spec protocol.Spec, firstSeed uint64, runs int) (best *Failure, covered *coverage, err error) {
	s, err := newSetup(spec)
	if err != nil {
		return nil, nil, err
	}
	covered = &coverage{delivered: map[string]int{}}
	for i, failures := 0, 0; i < runs && failures < failuresMax; i++ {
		s.seed = firstSeed + uint64(i)
		w := walk(s)
		covered.add(&w.reached)
		if w.violation == nil {
			continue
		}
		if w.violation.check == progress && best != nil && (!best.isOfProgress() || len(best.Story) <= shortStory) {
			continue // it is not worth shrinking
		}
		failures++
		if f := explain(w); best == nil || f.isClearerThan(best) {
			best = f
		}
		switch {
		case len(best.Story) > shortStory:
		case best.isOfProgress():
			runs = min(runs, i+1+safetyRuns)
		default:
			return best, covered, nil
		}
	}
	return best, covered, nil
}
