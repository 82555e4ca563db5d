package compare

import (
	"cmp"
	"fmt"
	"math"
	"time"
)

// This file predicts how long a comparison takes. Most of that is fixed: the rounds, and the holding of faults.
// The rest are allowances, which are about right for two cores.

const (
	// hostTakes is for looking at the computer.
	hostTakes = time.Second
	// startTakes is for the start of a cluster, and standbyTakes for the moves that make a standby.
	startTakes, standbyTakes = 2 * time.Second, 3 * time.Second
	// checkTakes is for a round's verdict, besides its round trips.
	checkTakes = 200 * time.Millisecond
	// healTakes is from the end of a fault until all have caught up.
	healTakes = time.Second
	// recoveryTakes is for one way to catch up, besides its round trips.
	recoveryTakes = 3 * time.Second
)

func (w Work) roundLength() time.Duration { return time.Duration(w.RoundS * float64(time.Second)) }

// warmUp leaves the clients of a layout the time to connect, and to find the leader.
func (w Work) warmUp() time.Duration {
	d := min(w.roundLength()/5, time.Second/2)
	if w.Layout != nil {
		d += 2 * w.leeway()
	}
	return d
}

// writesTake is how long so many writes take in stage.write, because of network and disk.
func (w Work) writesTake(count int) time.Duration {
	return time.Duration(count/fillers) * w.slowestWrite()
}

func (w Work) startTakes() time.Duration {
	d := startTakes
	if w.hasReads() {
		d += w.writesTake(w.Keys)
	}
	if w.Layout != nil && len(w.Layout.standby()) > 0 {
		d += standbyTakes
	}
	return d
}

func (w Work) loadTakes() time.Duration {
	return w.warmUp() + w.roundLength() + checkTakes + w.leeway()
}

func (w Work) trialTakes(t trial) time.Duration {
	return calmBefore + cmp.Or(t.hold, t.takes) + healTakes + calmAfter + checkTakes + 3*w.leeway()
}

// loadsTake counts all steps of Auto, so it may be too long.
func (c *Config) loadsTake() time.Duration {
	w := c.Work
	d := time.Duration(len(c.otherLoads())) * w.loadTakes()
	if c.Auto {
		d += autoSteps * w.loadTakes()
	}
	if w.Layout != nil {
		d += time.Duration(len(w.Layout.places())) * w.loadTakes()
	}
	return d
}

func (c *Config) turnTakes(x Contestant) (d time.Duration) {
	w := c.Work
	for _, b := range c.batches(x) {
		d += w.startTakes()
		if b.loads {
			d += c.loadsTake()
		}
		for _, t := range b.trials {
			d += w.trialTakes(t)
		}
		if b.recoveries {
			d += time.Duration(len(ways))*recoveryTakes + w.writesTake(5*missedWrites) // the way by a snapshot writes three times
		}
	}
	return d
}

// takes returns the time of the whole comparison.
func (c *Config) takes() time.Duration {
	d := hostTakes
	for _, x := range c.Contestants {
		d += time.Duration(c.Work.Repeats)*c.turnTakes(x) + c.powerCutsTake(x) + c.explainTakes(x)
	}
	return d
}

// announcement says how long the comparison takes.
func (c *Config) announcement() string {
	d, about := c.takes(), "about"
	if c.Auto {
		about = "up to"
	}
	if d < 100*time.Second {
		return fmt.Sprintf("This takes %s %.0f seconds.", about, 5*math.Ceil(d.Seconds()/5))
	}
	return fmt.Sprintf("This takes %s %.0f minutes. Ctrl-C ends it early, with the rounds so far.", about, math.Round(d.Minutes()))
}

// advance counts a finished step for the progress line.
func (r *run) advance(step time.Duration) { r.done += step }
