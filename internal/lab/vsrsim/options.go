package vsrsim

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Options define one run of the simulator. They are chosen at random for each run. In each
// run, many kinds of fault are off, so that they do not hide the effects of the other kinds
// (swarm testing). A rate is a number of events per tick in the whole cluster. A share is
// a fraction from 0 to 1.
type Options struct {
	Voters, Learners int
	Memory           bool
	Events           int // length of the first phase, the one with faults

	// The core's configuration.
	Pipeline, BatchMax                         int // BatchMax is in commands
	Heartbeat, SuspectMin, SuspectMax          int // ticks
	Resend, ViewChange, SyncTicks, StallTicks  int
	Patience                                   int // vsr.Config.LossTicks
	ChunkBytes, RepairBytes, LagOps, PinOps    int
	ReadsMax, ApplyMax, LargeCommit, LoneTicks int
	Rest, Beat                                 int  // ticks; an idle group sends no heartbeats for up to Rest (0: it always sends them), but a beat every Beat; see vsr/rest.go
	Hello                                      bool // after a restart, peers tell a replica which of its promises they remember (D18)

	// Clients.
	Clients, Window int
	Think           uint64  // microticks between a client's actions
	Reads           float64 // share of a client's actions

	// The network.
	DelayMin, DelayMean uint64  // microticks
	Fifo                bool    // links keep the order of messages
	Capacity            int     // messages in flight on one link; further ones are lost; 0 is no limit
	Loss, Duplicate     float64 // shares of messages
	Replay              float64 // share of messages after which an old one is sent again
	Hold                float64 // share of messages with a long delay
	HoldTicks           uint64
	HoldVotes           float64 // share of view change messages with a long delay
	Cuts                float64 // rate
	CutTicks            uint64
	OneWay              bool

	// Processes.
	Crash         float64 // rate
	CrashInFlight float64 // share of flushes during which the process crashes
	CrashOnView   float64 // probability that a replica crashes soon after it has entered a view
	CrashPrimary  float64 // share of crashes that hit a primary
	Burst         float64 // share of crashes that are followed by another
	DownTicks     uint64
	Power         float64 // rate of power cuts that stop all processes at the same time
	Lose          float64 // rate at which too many memory-mode voters restart at the same time, so that the data is lost
	Pause         float64 // rate
	PauseTicks    uint64

	// Disks.
	FlushMin, FlushMean uint64
	SlowDisk            float64 // share of flushes
	SlowTicks           uint64
	LazyDisk            bool
	Rot                 float64 // rate
	Unplaced, Headless  float64 // shares of damaged records; Unplaced: not even the op number can be read; Headless: only the op number can be read
	Misdirect           float64
	ReadError           float64 // share of reads
	Scrub               float64 // rate
	SnapshotRot         float64 // rate
	Snapshot            float64 // rate
	ChunkRot            float64 // probability that a flush of snapshot chunks stores a wrong byte
	Full                float64 // rate
	FullTicks           uint64

	// Combinations of faults aimed at one view change: see ambush.go.
	Ambush   float64 // rate
	Behind   float64 // share of ambushes that isolate a backup until it lags
	OldViews float64 // probability that an old StartView is sent again to a replica that does not know where its log ends
	OldVotes float64 // share of votes after which the receiver gets old votes of another epoch again

	// Operators, and observers outside the group.
	Members, Wipe, Transfer float64 // rates
	Demote                  float64 // share of voter removals that are demotions instead
	Return                  float64 // share of wiped voters that start again as joiners under their old ID
	Doubt                   float64 // rate at which a replica is told that its primary is gone

	Defect vsr.Defect
}

// String lists, on one line, the options that are not zero.
func (o Options) String() string { return strings.Join(o.list(), " ") }

// Table lists the options that are not zero, each on its own line.
func (o Options) Table() string { return strings.Join(o.list(), "\n") }

func (o Options) list() []string {
	var out []string
	v := reflect.ValueOf(o)
	for i := range v.NumField() {
		f := v.Field(i)
		if f.IsZero() {
			continue
		}
		s := fmt.Sprintf("%v", f.Interface())
		if f.Kind() == reflect.Float64 {
			s = fmt.Sprintf("%.4g", f.Float())
		}
		out = append(out, v.Type().Field(i).Name+"="+s)
	}
	return out
}

// Draw returns random options. They depend only on the seed and on the lane, which is a preset
// for the kinds of fault.
func Draw(seed uint64, lane Lane) Options {
	o := drawBase(newRNG(seed, string(lane)+" base"))
	drawLength(&o, newRNG(seed, string(lane)+" length"))
	o.ApplyMax = 1 << newRNG(seed, string(lane)+" portions").within(0, 8)
	if d := newRNG(seed, string(lane)+" rest"); lane == "rest" || d.pick(2) == 0 {
		o.Rest, o.Beat = d.within(10, 600), d.within(1, max(1, o.SuspectMin/3))
	}
	if d := newRNG(seed, string(lane)+" patience"); d.pick(4) == 0 {
		o.Patience = d.within(1, o.SuspectMax)
	}
	l := lane.spec()
	for i := range axes {
		a := &axes[i]
		d := newRNG(seed, string(lane)+" axis "+a.name)
		odds := l.odds
		if p, ok := l.override(a.name); ok {
			odds = p
		} else if a.odds >= 0 {
			odds *= a.odds
		}
		if d.unit() < odds {
			a.apply(&o, d)
		}
	}
	if l.shape != nil {
		l.shape(&o, newRNG(seed, string(lane)+" shape"))
	}
	o.fit()
	return o
}

// drawBase chooses the options that every run has.
func drawBase(d *rng) Options {
	o := Options{
		Voters: d.within(1, 7), Learners: max(0, d.within(0, 4)-2),
		Pipeline: d.within(1, 8), BatchMax: d.within(1, 8),
		Heartbeat: d.within(1, 4), Resend: d.within(2, 6), ViewChange: d.within(12, 51),
		ChunkBytes: 32 << d.pick(5), RepairBytes: 64 << d.pick(7),
		LagOps: 1 << d.within(3, 10), PinOps: 1 << d.within(4, 10), ReadsMax: 1 << d.within(0, 6),
		Hello: d.pick(2) == 0, Fifo: d.pick(2) == 0, LazyDisk: d.pick(2) == 0,
		Clients: d.within(1, 6), Window: d.within(1, 8), Think: uint64(d.within(50, 4000)), Reads: d.unit() * 0.3,
		DelayMin: uint64(d.within(1, 200)), DelayMean: uint64(d.within(1, 2000)),
		FlushMin: uint64(d.within(1, 200)), FlushMean: uint64(d.within(1, 2500)),
		DownTicks: uint64(d.within(1, 150)),
	}
	if d.pick(3) > 0 {
		o.Voters = 3 + 2*d.pick(2)
	}
	o.SuspectMin = o.Heartbeat + d.within(5, 16)
	o.SuspectMax = o.SuspectMin + d.pick(30)
	o.SyncTicks = o.ViewChange * d.within(1, 4)
	o.StallTicks = o.ViewChange * d.within(2, 5)
	return o
}

// drawLength chooses the number of events: about 5,000 in the median run, 500,000 in
// the longest.
func drawLength(o *Options, d *rng) {
	switch n := d.pick(1000); {
	case n < 4:
		o.Events = d.within(100_000, 500_000)
	case n < 50:
		o.Events = d.within(10_000, 100_000)
	default:
		o.Events = d.within(3000, 7500)
	}
}

// fit removes combinations that the fault model does not allow (D21).
func (o *Options) fit() {
	if o.Memory {
		o.Power, o.Rot, o.ReadError, o.SnapshotRot, o.Scrub, o.Misdirect, o.ChunkRot = 0, 0, 0, 0, 0, 0, 0
	} else {
		o.Lose = 0
	}
	o.Beat = min(o.Beat, max(1, o.SuspectMin/3))
	if o.Rot > 0 || o.ReadError > 0 || o.SnapshotRot > 0 {
		o.Scrub = max(o.Scrub, 0.05)
	}
	if o.SnapshotRot > 0 || o.ChunkRot > 0 {
		o.Snapshot = max(o.Snapshot, 0.05)
	}
	if o.Wipe > 0 {
		o.Members = max(o.Members, 0.04)
	}
}
