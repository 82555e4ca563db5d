package vsr_test

import (
	"flag"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The search runs the real core through every run with at most k deviations from a fair schedule.
// docs/internals/vsr-search.md says what it covers. Read search_schedule_test.go first, then
// search_explore_test.go.

var searchDefect = flag.String("search.defect", "", "the name of a defect to plant in the search of the scenarios")

var searchModes = []struct {
	name   string
	memory bool
}{{"disk", false}, {"memory", true}}

func TestSearchOneDeviation_extended(t *testing.T) { searchAllScenarios(t, 1) }

func TestSearchTwoDeviations_long(t *testing.T) { searchAllScenarios(t, 2) }

func searchAllScenarios(t *testing.T, deviations int) {
	beginSearch(t)
	defect, err := defectNamed(*searchDefect)
	if err != nil && *searchDefect != "" {
		t.Fatal(err)
	}
	var total searchCounts
	for _, sc := range searchScenarios {
		for _, mode := range searchModes {
			t.Run(sc.name+"/"+mode.name, func(t *testing.T) {
				s := searchFrom(sc.world(mode.memory, defect), deviations)
				if s.failure != "" {
					t.Fatal(s.failure)
				}
				t.Log(s.searchCounts)
				total.add(s.searchCounts)
			})
		}
	}
	t.Log("in all:", total)
}

func TestSearchFromScripts_long(t *testing.T) {
	beginSearch(t)
	var total searchCounts
	starts := 0
	for _, path := range scriptFiles(t) {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".txt"), func(t *testing.T) {
			for _, w := range scriptStates(t, path) {
				s := searchFrom(w, 1)
				if s.failure != "" {
					t.Fatal(s.failure)
				}
				starts++
				total.add(s.searchCounts)
			}
		})
	}
	t.Logf("in all: %d starting states, %s", starts, total)
}

// beginSearch skips a search under the race detector. It also makes garbage collections rare: a search
// allocates much and keeps little.
func beginSearch(t *testing.T) {
	if race.Enabled {
		t.Skip("the search has no goroutines")
	}
	was := debug.SetGCPercent(800)
	t.Cleanup(func() { debug.SetGCPercent(was) })
}

// A scenario that loses its majority, or whose requests are refused, would search less than it seems to.
func TestSearchScenariosRunAsWritten(t *testing.T) {
	for _, sc := range searchScenarios {
		for _, mode := range searchModes {
			w := sc.world(mode.memory, vsr.DefectNone)
			w.tracing = true
			w.playScenario()
			if w.refusals > 0 || !w.finish(0) || w.failed() {
				t.Errorf("%s/%s: %d refusals, failures %q\n%s", sc.name, mode.name, w.refusals, w.checks.broken, w.traceText())
			}
		}
	}
}

// foundWithOneDeviation names, for each defect that the search finds with at most one deviation, a scenario
// that shows it.
var foundWithOneDeviation = map[vsr.Defect]string{
	vsr.DefectLateJoin:               "wipe/disk",
	vsr.DefectRecoveryBehindSnapshot: "recovery/memory",
	vsr.DefectStaleChange:            "lost_change/disk",
	vsr.DefectTruncateOnPrepare:      "failover/disk",
	vsr.DefectAmnesia:                "commands/memory",
	vsr.DefectLogViewVolatile:        "commands/disk",
	vsr.DefectViewVolatile:           "commands/disk",
	vsr.DefectTwoLogs:                "failover/disk",
	vsr.DefectPrepareEarly:           "commands/disk",
	vsr.DefectSlotByView:             "failover/disk",
	vsr.DefectNackDamaged:            "two_views/disk",
	vsr.DefectFreshRead:              "failover/disk",
	vsr.DefectHeldPromise:            "slow_disk/disk",
	vsr.DefectCompletionByOp:         "failover/disk",
	vsr.DefectLogViewEarly:           "deposed/disk",
	vsr.DefectDeadExecute:            "lost_change/disk",
	vsr.DefectSelfRecovery:           "restart/memory",
	vsr.DefectAbdicatedStartView:     "commands/disk",
	vsr.DefectEpochWithoutQuorum:     "grow/disk",
	vsr.DefectSkipFsync:              "commands/disk",
	vsr.DefectAckBeforeQuorum:        "commands/disk",
	vsr.DefectNackTooFew:             "two_views/disk",
	vsr.DefectOldAnswer:              "five/disk",
	vsr.DefectAnyReadOp:              "slow_reads/disk",
	vsr.DefectCountedNonce:           "slow_reads/disk",
	vsr.DefectAnyTwo:                 "five/disk",
	vsr.DefectAnyViewOK:              "five_reads/disk",
	vsr.DefectLaterVoter:             "five_reads/disk",
	vsr.DefectNoVoterCheck:           "five_reads/disk",
	vsr.DefectLearnerCounts:          "five_reads/disk",
}

var foundWithTwoDeviations = map[vsr.Defect]string{
	vsr.DefectOldAcks:      "two_views/disk",
	vsr.DefectOldStartView: "corruption/disk",
}

func TestSearchFindsDefects_extended(t *testing.T) {
	beginSearch(t)
	for i, found := range []map[vsr.Defect]string{foundWithOneDeviation, foundWithTwoDeviations} {
		for defect, name := range found {
			t.Run(defect.String(), func(t *testing.T) {
				failure := searchFrom(scenarioWorld(name, defect), i+1).failure
				if failure == "" {
					t.Fatalf("the search of %s misses the defect", name)
				}
				t.Logf("%s fails, as it should: %s", name, failure)
			})
		}
	}
}

func TestSearchTraceRepeats(t *testing.T) {
	trace := func() string { return searchFrom(scenarioWorld("wipe/disk", vsr.DefectLateJoin), 1).failure }
	if first, second := trace(), trace(); first != second || !strings.Contains(first, "DEVIATION: late copy A -> C StartView") {
		t.Errorf("two searches must show the same late StartView:\n%s\n\n%s", first, second)
	}
}
