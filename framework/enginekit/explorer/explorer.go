// Package explorer searches a protocol for bugs:
//
//	func TestExplore(t *testing.T) { explorer.Explore(t, paxos.Spec) }
//
// Audience: authors of engines.
//
// A run has three or five replicas in one goroutine. Its seed decides every delivery, loss, timeout, sync, snapshot
// and power cut, and whether a command fills a whole message. The replicas store, trim and install with the same code as in package runner. A run checks:
//
//   - agreement: all replicas commit the same value at an index, also after power cuts, and no command twice;
//   - durability: an acknowledged command stays at its index;
//   - reads: a read sees all that was acknowledged or read before it began;
//   - terms: a term has one leader, and a replica's term never falls, not even in a restart;
//   - progress: when the faults have ended, the group commits and reads, answers all clients, and all replicas catch up;
//   - the rules of protocol.Env, and that the protocol does not panic.
//
// A failure is shrunk to the events that it needs, told as a story, and drawn.
//
// Read explorer.go first, then world.go, checks.go and walk.go. shrink.go and story.go explain a failure.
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
// The environment variables EXPLORE_SEED and EXPLORE_RUNS set the first seed and the number of runs.
func Explore(t testing.TB, spec protocol.Spec) {
	t.Helper()
	f, err := Search(spec, numberFrom(t, "EXPLORE_SEED", 1), int(numberFrom(t, "EXPLORE_RUNS", defaultRuns)))
	if err != nil {
		t.Fatal(err)
	}
	if f == nil {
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

// A longer story than shortStory makes Search try further seeds, until it has shrunk failuresMax failures.
const (
	shortStory  = 25
	failuresMax = 8
)

// Search is Explore without a test. It makes so many runs, and returns nil if none fails. If the story of a
// failure is long, it looks for a shorter one in the next runs. The error is for an invalid Spec.
func Search(spec protocol.Spec, firstSeed uint64, runs int) (*Failure, error) {
	messages, err := node.Check(spec)
	if err != nil {
		return nil, err
	}
	var best *Failure
	for i, failures := 0, 0; i < runs && failures < failuresMax; i++ {
		s := setup{spec: spec, codec: messages, seed: firstSeed + uint64(i)}
		w := walk(s)
		if w.violation == nil {
			continue
		}
		failures++
		if f := explain(w); best == nil || len(f.Story) < len(best.Story) {
			best = f
		}
		if len(best.Story) <= shortStory {
			break
		}
	}
	return best, nil
}
