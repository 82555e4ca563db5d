package vsrengine

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
	"github.com/diarchy/diarchy/storage/memfs"
)

func TestPace(t *testing.T) {
	const ms, us = time.Millisecond, time.Microsecond
	for name, c := range map[string]struct {
		flight, write, work, since time.Duration
		unsynced                   bool
		inFlight                   int
		wait                       time.Duration
		timed                      bool
	}{
		"nothing in flight":              {flight: 80 * ms, unsynced: true, timed: true},
		"nothing measured":               {inFlight: 1, since: ms},
		"far, and the disk is free":      {flight: 80 * ms, write: ms, since: ms, inFlight: 1, timed: true},
		"far, and the disk writes":       {flight: 80 * ms, unsynced: true, since: ms, inFlight: 1},
		"far, and the pipeline fills":    {flight: 80 * ms, write: ms, since: ms, inFlight: 16, wait: 562500, timed: true},
		"far, and the reply is overdue":  {flight: 80 * ms, write: ms, since: 90 * ms, inFlight: 1},
		"far, and batches are much work": {flight: 80 * ms, write: ms, work: ms, since: 2 * ms, inFlight: 1, wait: 6 * ms, timed: true},
		"one switch":                     {flight: 1200 * us, write: ms, since: ms, inFlight: 1},
		"one computer, in memory":        {flight: 100 * us, work: 20 * us, since: 30 * us, inFlight: 1},
		"zones, and a slow disk":         {flight: 7 * ms, write: 5 * ms, since: 5 * ms, inFlight: 1, timed: true},
	} {
		p := pace{pipeline: 32, sentAt: time.Unix(1, 0), unsynced: c.unsynced, write: c.write, work: c.work}
		p.flight.Add(c.flight)
		if wait, timed := p.untilNext(c.inFlight, p.sentAt.Add(c.since)); wait != c.wait || timed != c.timed {
			t.Errorf("%s: %s, %t; want %s, %t", name, wait, timed, c.wait, c.timed)
		}
	}
}

func TestPipelineByLevel(t *testing.T) {
	for _, c := range []struct {
		created               int
		options               map[string]string
		pipeline, fullBatches int
	}{
		{0, nil, 4, 4}, {2, nil, 4, 4}, {3, nil, 4, 4}, {4, nil, 32, 4},
		{2, map[string]string{optPipeline: "16"}, 16, 16}, {4, map[string]string{optPipeline: "2"}, 2, 2},
	} {
		s, err := settingsOf(&engine.Config{Level: level.Max, CreatedLevel: c.created, Options: c.options})
		if err != nil || s.pipeline != c.pipeline || s.fullBatches != c.fullBatches {
			t.Errorf("created at %d with %v: pipeline %d, %d full batches, %v", c.created, c.options, s.pipeline, s.fullBatches, err)
		}
	}
}

// syncsTake slows the syncs of all disks, in virtual time.
func (c *cluster) syncsTake(d time.Duration) {
	for _, n := range c.Nodes {
		n.fs.Hook(func(op memfs.Op) error {
			if op.Kind == memfs.Sync {
				time.Sleep(d)
			}
			return nil
		})
	}
}

// farGroup runs a test with the leader of a new group whose replicas are a round trip apart.
func farGroup(t *testing.T, roundTrip, sync time.Duration, f func(t *testing.T, lead *node)) {
	synctest.Test(t, func(t *testing.T) {
		c := newClusterOn(t, testnet.InMemory(memnet.Quality{Delay: roundTrip / 2}), 3)
		defer c.Close()
		for _, n := range c.Nodes {
			n.Config.CreatedLevel = level.Max
		}
		c.Start()
		time.Sleep(20 * roundTrip)
		lead := c.Leader()
		lead.Write(string(make([]byte, 2*smallBatchBytes))) // the journals reserve their room
		c.syncsTake(sync)
		f(t, lead)
	})
}

// TestWritesTakeOneRoundTrip_extended: commands that arrive at random do not wait for each other's replies, and
// under load they share batches. All times are virtual.
func TestWritesTakeOneRoundTrip_extended(t *testing.T) {
	const ms, commands = time.Millisecond, 600
	for _, roundTrip := range []time.Duration{2 * ms, 20 * ms, 80 * ms} {
		for _, syncTakes := range []time.Duration{ms / 4, 5 * ms} {
			for _, rate := range []float64{100, 3000} {
				t.Run(fmt.Sprint(roundTrip, " ", syncTakes, " ", rate), func(t *testing.T) {
					if roundTrip != 20*ms {
						onlyMeasures(t)
					}
					farGroup(t, roundTrip, syncTakes, func(t *testing.T, lead *node) {
						before, took := lead.head(), make([]time.Duration, commands)
						var running sync.WaitGroup
						for i := range took {
							time.Sleep(time.Duration(lead.c.rng.ExpFloat64() / rate * 1e9))
							sent, ref := time.Now(), lead.Send("a")[0]
							running.Go(func() {
								if o := lead.Outcome(ref); o.Err != nil {
									t.Error(o.Err)
								}
								took[i] = time.Since(sent)
							})
						}
						running.Wait()
						slices.Sort(took)
						if median, most := took[commands/2], (roundTrip+syncTakes)*21/20+syncTakes; median > most {
							t.Errorf("the median is %s, above %s", median, most)
						}
						if batches := lead.head() - before; rate > 1000 && syncTakes > ms && batches > commands/10 {
							t.Errorf("%d batches for %d commands", batches, commands)
						}
					})
				})
			}
		}
	}
}

// TestLongPipelineHoldsNoMoreBytes: of the largest batches, as few are in flight as with a short pipeline.
func TestLongPipelineHoldsNoMoreBytes(t *testing.T) {
	const roundTrip = 80 * time.Millisecond
	farGroup(t, roundTrip, 0, func(t *testing.T, lead *node) {
		before, large := lead.head(), string(make([]byte, defaultEntryBytes))
		refs := lead.Send(slices.Repeat([]string{large}, 8)...)
		time.Sleep(roundTrip * 3 / 4)
		if n := lead.head() - before; n < 2 || n > firstPipeline {
			t.Errorf("%d of the largest batches are in flight", n)
		}
		if o := lead.Outcome(refs[len(refs)-1]); o.Err != nil {
			t.Error(o.Err)
		}
	})
}
