package compare

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/diarchy/diarchy/internal/node/streamnet"
)

// The ways in which the operations of an open loop arrive.
const (
	Steady = "steady" // at equal intervals
	Random = "random" // independently of each other: a Poisson process
)

// Bounds of the conditions. Beyond lossPercentMax, TCP spends its time backing off, which
// the model of loss leaves out.
const (
	delayMax       = 500 * time.Millisecond
	lossPercentMax = 20
	iopsMin        = 10
	// writesPerRoundMin is how many writes, one after the other, must fit into a round.
	writesPerRoundMin = 10
)

// lossStall is how long a lost packet can stall a stream, besides one round trip.
const lossStall = 200 * time.Millisecond

func micros(us float64) time.Duration { return time.Duration(us * 1e3) }

// Modelled reports whether the work asks for a slower network or disk than this computer has.
func (w Work) Modelled() bool {
	return w.RTTus > 0 || w.LossPercent > 0 || w.modelsDisk() || w.Layout != nil
}

func (w Work) modelsDisk() bool { return w.SyncUS > 0 || w.IOPS > 0 }

// busySyncUS is what the model adds to a sync that directly follows another.
func (w Work) busySyncUS() float64 {
	if w.IOPS > 0 {
		return max(w.SyncUS, 1e6/float64(w.IOPS))
	}
	return w.SyncUS
}

// injects reports whether the nodes need support for network and disk faults.
func (w Work) injects() bool { return w.injectable || w.Modelled() }

// link returns the state of each direction between two nodes. If slow is true, it includes
// the fault slow-network.
func (w Work) link(slow bool) streamnet.LinkFault {
	f := streamnet.LinkFault{Delay: micros(w.RTTus) / 2, Loss: w.LossPercent / 100}
	if slow {
		f.Delay, f.Jitter, f.Loss = f.Delay+slowDelay, slowJitter, f.Loss+slowLoss
	}
	return f
}

// leeway is how long an operation may take, because of the round trip and the sync, on an
// engine that keeps up: it may have to wait for others that are under way.
func (w Work) leeway() time.Duration { return 3 * w.slowestWrite() }

// slowestWrite is what the model of network and disk adds to a write, from the site that is worst off.
func (w Work) slowestWrite() time.Duration {
	if w.Layout != nil {
		return micros(w.Layout.longestWriteUS() + w.busySyncUS())
	}
	return micros(w.RTTus + w.busySyncUS())
}

// leewayWithLoss adds the stall of a lost packet to leeway.
func (w Work) leewayWithLoss() time.Duration {
	if w.LossPercent > 0 {
		return w.leeway() + lossStall
	}
	return w.leeway()
}

// checkConditions returns an error for conditions that are out of range or make no sense.
// The comparisons are written so that NaN fails them.
func (w Work) checkConditions() error {
	most := float64(delayMax.Microseconds())
	switch {
	case !(w.RTTus >= 0 && w.RTTus <= most):
		return fmt.Errorf("a round trip of %s: expected 0 to %s", micros(w.RTTus), delayMax)
	case !(w.SyncUS >= 0 && w.SyncUS <= most):
		return fmt.Errorf("a sync of %s: expected 0 to %s", micros(w.SyncUS), delayMax)
	case w.IOPS != 0 && w.IOPS < iopsMin:
		return fmt.Errorf("%d IOPS: expected at least %d, or 0 for no limit", w.IOPS, iopsMin)
	case !(w.LossPercent >= 0 && w.LossPercent <= lossPercentMax):
		return fmt.Errorf("a loss of %g %%: expected 0 to %d %% of the packets", w.LossPercent, lossPercentMax)
	case w.Arrivals != "" && w.Arrivals != Random:
		return fmt.Errorf("no arrivals %q: expected %s or %s", w.Arrivals, Steady, Random)
	case w.Nodes == 1 && (w.RTTus > 0 || w.LossPercent > 0):
		return errors.New("round trip and loss apply between nodes, and there is only one: use more nodes")
	}
	if write := w.slowestWrite(); w.RoundS < (writesPerRoundMin * write).Seconds() {
		return fmt.Errorf("rounds of %g s are too short when a write takes %s: expected a duration of at least %s", w.RoundS, write, writesPerRoundMin*write)
	}
	return nil
}

// checkConditions returns an error if the conditions would not apply to every contestant, or
// to no load.
func (c *Config) checkConditions() error {
	rates := c.Auto
	for _, o := range c.Loads {
		rates = rates || o.Rate > 0
	}
	if c.Work.Arrivals == Random && !rates {
		return errors.New("arrivals at random need a rate, such as --rate 300: clients that wait for their answers have no schedule")
	}
	if !c.Work.Modelled() && !c.Work.TLS {
		return nil
	}
	for _, x := range c.Contestants {
		if x.Start == nil {
			continue // from the method Check
		}
		why := "this program cannot set its round trip, loss, sync or TLS, so the comparison would be unfair: leave out the engine or the conditions"
		if x.Applies != nil {
			why = x.Applies(c.Work)
		}
		if c.Work.Layout != nil && !x.hasSites {
			why = "a layout needs nodes that 'diarchy compare' starts as processes"
		}
		if why != "" {
			return fmt.Errorf("engine %s: %s", x.Name, why)
		}
	}
	return nil
}

// Conditions describes the network, the disks, TLS and the arrivals, with one phrase for
// each that differs from the default.
func (w Work) Conditions() []string {
	number := func(x float64) string { return strconv.FormatFloat(x, 'f', -1, 64) } // as given, not rounded
	var out []string
	if w.RTTus > 0 {
		out = append(out, "a round trip of "+number(w.RTTus/1e3)+" ms between nodes")
	}
	if w.Layout != nil {
		out = append(out, w.Layout.String())
	}
	if w.LossPercent > 0 {
		out = append(out, number(w.LossPercent)+" % of packets lost")
	}
	if w.SyncUS > 0 {
		out = append(out, number(w.SyncUS/1e3)+" ms added to each sync")
	}
	if w.IOPS > 0 {
		out = append(out, "disks limited to "+strconv.Itoa(w.IOPS)+" syncs a second")
	}
	if w.TLS {
		out = append(out, "TLS")
	}
	if w.Arrivals == Random {
		out = append(out, "arrivals at random")
	}
	return out
}
