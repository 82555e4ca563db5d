package vsrsim

//test:norace a simulation runs in one goroutine

import (
	"os"
	"strconv"
	"testing"

	"github.com/diarchy/diarchy/internal/base/system/race"
)

// seeds returns the number of seeds with which a lane is tested. VSRSIM_SEEDS sets this number.
// The default is large enough that each event in the lane's list "needs" happens at least once.
// With the race detector the default is smaller, and the test does not require these events.
func seeds(t *testing.T, lane Lane) int {
	if s := os.Getenv("VSRSIM_SEEDS"); s != "" {
		n, err := strconv.Atoi(s)
		if err != nil {
			t.Fatalf("VSRSIM_SEEDS: %v", err)
		}
		return n
	}
	if race.Enabled {
		return 12
	}
	if lane == "installs" {
		return 64
	}
	return 32
}

// Every lane must run without a failure. Each event in its list "needs" must happen at least once.
func TestLanes_extended(t *testing.T) { runLanes(t, seeds) }

func TestLanes_long(t *testing.T) { runLanes(t, func(*testing.T, Lane) int { return 200 }) }

func runLanes(t *testing.T, seeds func(*testing.T, Lane) int) {
	for _, lane := range Lanes() {
		if *laneFlag != "" && *laneFlag != string(lane) {
			continue
		}
		t.Run(string(lane), func(t *testing.T) {
			t.Parallel()
			runLane(t, lane, seeds(t, lane))
		})
	}
}

func runLane(t *testing.T, lane Lane, n int) {
	var sum Counters
	events, failed := 0, 0
	for i := range n {
		res := Run(*seedFlag+uint64(i), lane)
		sum.add(&res.Counters)
		events += res.Events
		if res.Failure != nil {
			t.Errorf("lane %s seed %d: %s\n%s", lane, res.Seed, res.Failure, res.Options)
			if failed++; failed == 8 {
				t.Fatal("enough")
			}
		}
	}
	t.Logf("%d seeds, %d events: %s", n, events, sum)
	if race.Enabled && os.Getenv("VSRSIM_SEEDS") == "" {
		return // too few seeds for rare events
	}
	for _, name := range lane.spec().needs {
		if v, ok := sum.get(name); !ok || v == 0 {
			t.Errorf("lane %s: %s never happened in %d seeds", lane, name, n)
		}
	}
	if sum.Excused*20 > uint64(n) {
		t.Errorf("lane %s: %d of %d runs were stuck for a valid reason: the atlas allows too many faults", lane, sum.Excused, n)
	}
}
