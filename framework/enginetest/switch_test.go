package enginetest

import (
	"cmp"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

var (
	onRaft = Start{Driver: raftengine.Driver(), Options: map[string]string{"trailing_logs": "50"}}
	onVSR  = Start{Driver: vsrengine.Driver(), Options: map[string]string{"segment_bytes": "1048576"}}
)

// sealAt lists the cases with a steady load, and the batch of proposals at which each is sealed. The others are
// sealed while their first batch is in flight, or after a second without one: later they may never be calm enough.
var sealAt = map[string]int64{
	"Replicate": 50, "StateMachineSafety": 400, "CutBridge": 200, "FaultsUnderLoad": 3000, "SessionsThroughLeaderChanges": 500, "SnapshotsUnderLoad": 50,
	"UpgradeUnderLoad": 10, "MachineReadsTheClock": 500, "EngineEntries": 10, "EngineEntriesBounded": 5, "EngineOutcomes": 200, "EngineSnapshots": 3,
}

// switchedFirst lists the cases that begin when the switch is over, and why.
var switchedFirst = map[string]string{
	"ResultTooLarge":                "is never without a fault",
	"MinorityCommitsNothing":        "is never without a fault",
	"EngineCommitsWithAMajority":    "is never without a fault",
	"EngineReadIndexRefused":        "is never without a fault",
	"CommandKillsEveryMachine":      "expects all machines to halt, but one that lacks a state waits for the leader's",
	"EngineCloseInFlight":           "expects a replica to keep its snapshot, but one that misses the seal loses it",
	"SlowFollower":                  "expects the term to stay",
	"EngineReopens":                 "expects a replica that is cut off to know its whole log, but it must learn of the seal again",
	"CloseAndReopen":                "expects the same",
	"SnapshotAndRestart":            "asks for a snapshot right after its first write, which may be at the seal",
	"SnapshotWhileCutOff":           "does the same",
	"ReadAfterRestartWithOnlyANoOp": "does the same",
	"EngineInstall":                 "takes the positions of the first era for entries that the second has discarded",
	"EngineChangeRefused":           "expects the ID of the membership to stay",
}

// TestOneCaseRunsOnBothEngines is the quick test of the suite itself. The engines' own tests run all of it.
func TestOneCaseRunsOnBothEngines(t *testing.T) {
	replicate := cases[slices.IndexFunc(cases, func(c testCase) bool { return c.name == "Replicate" })]
	for name, s := range map[string]Start{"raft": onRaft, "vsr": onVSR} {
		s.run(t, name, func(t *testing.T) { replicate.run(t, s) })
	}
}

// TestSwitched_extended runs the suite on an engine that is switched in the course of each case, in one direction or the other.
func TestSwitched_extended(t *testing.T) {
	t.Run("raft to vsr", func(t *testing.T) { runSwitched(t, onRaft, onVSR, 0) })
	t.Run("vsr to raft", func(t *testing.T) { runSwitched(t, onVSR, onRaft, 1) })
}

// TestSwitched_long runs each case in the other direction.
func TestSwitched_long(t *testing.T) {
	if race.Enabled {
		t.Skip("TestSwitched runs the same cases")
	}
	t.Run("raft to vsr", func(t *testing.T) { runSwitched(t, onRaft, onVSR, 1) })
	t.Run("vsr to raft", func(t *testing.T) { runSwitched(t, onVSR, onRaft, 0) })
}

// TestProgressInSwitch_extended is a progressCase whose faults begin between the seal and the end of a switch.
func TestProgressInSwitch_extended(t *testing.T) {
	for name, way := range map[string][2]Start{"raft to vsr": {onRaft, onVSR}, "vsr to raft": {onVSR, onRaft}} {
		Start{Skip: enginerig.Busiest}.run(t, name, func(t *testing.T) {
			for seed, end := progressSeeds(); seed < end && !t.Failed(); seed++ {
				o := newSwitchover(way[0], way[1])
				progressCase{body: func(tr *trial) {
					defer o.schedule(name, tr.until)()
					o.hurry.Store(true)
					o.makeDue()
					tr.pass(tr.upTo(4 * time.Millisecond << tr.rng.IntN(7)))
				}}.try(t, Start{Driver: engine.Driver{New: o.start}}, seed)
			}
		})
	}
}

// runSwitched runs every second case.
func runSwitched(t *testing.T, from, to Start, half int) {
	s := Start{Skip: enginerig.Busiest}
	var missed atomic.Int64
	t.Cleanup(func() {
		if missed.Load() > 3 { // a case's first fault can come before the seal
			t.Errorf("%d cases have ended before their switch", missed.Load())
		}
	})
	count := 0
	run := func(name string, test func(*testing.T, Start, *switchover)) {
		if count++; count%2 != half {
			return
		}
		s.run(t, name, func(t *testing.T) {
			o := newSwitchover(from, to)
			test(t, Start{Driver: engine.Driver{New: o.start, Features: engine.Features{DiskFaults: true}}}, o)
			if !o.sealed.Load() {
				missed.Add(1)
				t.Log("the case has ended before its switch")
			}
		})
	}
	for _, tc := range cases {
		run(tc.name, func(t *testing.T, s Start, o *switchover) {
			testCase{tc.name, tc.voters, func(c *cluster) {
				o.cluster.Store(c)
				defer o.schedule(tc.name, c.until)()
				tc.body(c)
			}}.run(t, s)
		})
	}
	for _, ec := range engineCases {
		run(ec.name, func(t *testing.T, s Start, o *switchover) {
			engineCase{ec.name, ec.voters, func(b *engineGroup) {
				defer o.schedule(ec.name, b.until)()
				ec.body(b)
			}, ec.tune}.run(t, s)
		})
	}
}

// schedule waits until a case can begin, and sets the time of its seal.
func (o *switchover) schedule(name string, until func(string, func() bool)) (cancel func() bool) {
	until("the next era is ready", o.isReady)
	if switchedFirst[name] != "" {
		o.hurry.Store(true)
		o.makeDue()
		until("the switch is finished", func() bool { return o.finished.Load() != nil })
	}
	time.Sleep(300 * time.Millisecond) // of virtual time, in which the followers learn of that
	o.countdown.Store(cmp.Or(sealAt[name], 1))
	latest := time.Second
	if sealAt[name] != 0 {
		latest = 10 * time.Second
	}
	return time.AfterFunc(latest, o.makeDue).Stop
}
