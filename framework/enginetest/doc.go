// Package enginetest tests whether a consensus engine fulfils the contract of
// engine.Engine. It contains no engine. An engine runs it from a test of its own:
//
//	func TestConformance(t *testing.T) {
//		enginetest.Run(t, enginetest.Start{Driver: myengine.Driver()})
//	}
//
// Audience: authors of engines.
//
// Most cases start a cluster of complete replicas (engine, applier and the bundled
// key-value machine) over engine.Streams, and inject faults. They check what clients and
// replicas observed: porcupine checks the whole history of operations for
// linearizability. Every cluster must also have the five properties of properties.go when
// it ends, whatever its case is about. Links are cut inside engine.Streams, so each
// engine sees the same faults.
//
// The cases whose names begin with Engine run engines without appliers and machines.
// Their host checks that all calls follow the contract.
//
// Some of the Engine cases cut the power: the replicas' files are on storage/memfs, and lose what was
// not synced. These cases need engine.Driver.SupportsFS. Without it they are skipped, and Run warns
// that durability is untested. They run only in virtual time. Two of them cut the power at every third
// sync of a workload, or at every sync if ENGINETEST_ALL=1 is in the environment. In all other cases
// a crash loses nothing that was written, and most have their files in real directories.
//
// The EngineProgress cases heal only a majority of the voters, at a random moment of an election, a
// snapshot's transfer, a handover or a membership change. That majority must commit while the others stay dead,
// frozen, cut off or deaf. These cases run only in virtual time, with 8 seeds each, or 80 with ENGINETEST_ALL=1.
// ENGINETEST_SEED sets the first seed.
//
// A partial engine declares in engine.Features what it cannot do. Run skips the cases that need that, and names
// them on the standard error.
//
// A case that fails, panics or leaves goroutines behind does not stop the others. Only a panic in a
// goroutine that the engine or a replica has started ends the process.
//
// By default a case runs in a testing/synctest bubble over an in-memory network, where an
// outage of minutes takes milliseconds. With Start.Real it runs over TCP in real time.
// The Engine cases then run only if ENGINETEST_ALL=1 is in the environment. Under the race
// detector, tests that import this package run on one thread, because bubbles would crash it.
//
// Read cluster.go for the harness, then the cases_ files. bare.go and the engine_ files
// are for engines alone. modes.go says which cases are skipped, and why.
package enginetest

import (
	"os"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread" // for the bubbles
)

// Start selects the engine to test and how to run it.
type Start struct {
	Driver engine.Driver
	// Options are passed to every replica.
	Options map[string]string
	// Durability is the mode of every replica; "" means disk. Cases that a mode cannot
	// run are skipped with a reason (modes.go).
	Durability string
	// Real uses TCP and real time, and shortens some long outages.
	Real bool
	// Heartbeat and Election are the engine's base timeouts; zero means its defaults.
	Heartbeat, Election time.Duration
	// Skip may be nil. It returns the reason for skipping a case, or "" to run it.
	Skip func(name string) string
}

// Run runs every case as a subtest.
func Run(t *testing.T, s Start) {
	checkNames(t)
	warnIfUntested(t, s)
	for _, c := range cases {
		s.run(t, c.name, func(t *testing.T) { c.run(t, s) })
	}
	if s.Real && os.Getenv("ENGINETEST_ALL") == "" {
		return // the Engine cases take a hundred times as long in real time as in a synctest bubble
	}
	for _, c := range engineCases {
		s.run(t, c.name, func(t *testing.T) { c.run(t, s) })
	}
	for _, c := range progressCases {
		s.run(t, c.name, func(t *testing.T) { c.run(t, s) })
	}
	for _, c := range powerCases {
		s.run(t, c.name, func(t *testing.T) { c.run(t, s) })
	}
}

func (s Start) run(t *testing.T, name string, f func(*testing.T)) {
	t.Run(name, func(t *testing.T) {
		if why := skipReason(s, name); why != "" {
			t.Skip(why)
		}
		if s.Skip != nil && s.Skip(name) != "" {
			t.Skip(s.Skip(name))
		}
		t.Parallel() // cases over TCP mostly wait, and a case in a bubble mostly uses one core
		if s.Real {
			guard(t, func() { f(t) })()
			return
		}
		inBubble(t, f)
	})
}

// guard returns a function that calls f, and turns a panic into a failure of the test. The panic
// would end the process, and hide the results of the other cases.
func guard(t *testing.T, f func()) func() {
	return func() {
		defer func() {
			if p := recover(); p != nil {
				t.Errorf("the case has ended in a panic: %v\n%s", p, debug.Stack())
			}
		}()
		f()
	}
}

// inBubble is synctest.Test, except that goroutines which are blocked for ever fail the test
// without a panic.
func inBubble(t *testing.T, f func(*testing.T)) {
	var label atomic.Value // how a dump of all goroutines marks those of this bubble
	defer func() {
		if p := recover(); p != nil {
			mine, _ := label.Load().(string)
			t.Fatalf("%v\n%s", p, stacksWith(mine))
		}
	}()
	synctest.Test(t, func(t *testing.T) {
		label.Store(string(bubbleLabel.Find(debug.Stack())))
		defer synctest.Wait() // a goroutine that reports a failure after the end of its test panics
		guard(t, func() { f(t) })()
	})
}

var bubbleLabel = regexp.MustCompile(`synctest bubble \d+\b.`)

// stacksWith returns the stacks of the first few goroutines that have the label.
func stacksWith(label string) string {
	dump := make([]byte, 4<<20)
	stacks := strings.Split(string(dump[:runtime.Stack(dump, true)]), "\n\n")
	stacks = slices.DeleteFunc(stacks, func(stack string) bool { return !strings.Contains(stack, label) })
	return strings.Join(stacks[:min(len(stacks), 5)], "\n\n")
}

// A testCase runs on a cluster of voters that has elected a leader.
type testCase struct {
	name   string
	voters int
	body   func(*cluster)
}

func (tc testCase) run(t *testing.T, s Start) {
	c := newCluster(t, s, tc.voters, func(c *cluster) { c.faultyMachine = faults[tc.name] })
	defer c.finish()
	guard(t, func() { tc.body(c) })()
}
