package raftengine

import (
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
)

// farGroup runs a test, in virtual time, with the leader of replicas that are a round trip apart. The
// counter has the number of connections that they have opened.
func farGroup(t *testing.T, roundTrip time.Duration, f func(t *testing.T, l *node, dials *atomic.Int64)) {
	t.Run(roundTrip.String(), func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			network, dials := testnet.InMemory(memnet.Quality{Delay: roundTrip / 2, Window: 16 << 20}), new(atomic.Int64)
			network.Wrap = func(c net.Conn) net.Conn { dials.Add(1); return c }
			c := newCluster(t, 3, "", network)
			defer c.Close()
			c.Start()
			l := c.Leader()
			l.Write("connect")
			time.Sleep(10 * roundTrip)
			l.Write("measure")
			f(t, l, dials)
		})
	})
}

// medianOf runs an operation at random times, 300 times a second, and returns the median of its durations.
func medianOf(start func() (wait func())) time.Duration {
	rng, took := rand.New(rand.NewPCG(3, 4)), make([]time.Duration, 400)
	var running sync.WaitGroup
	for i := range took {
		time.Sleep(time.Duration(rng.ExpFloat64() * float64(time.Second) / 300))
		began, wait := time.Now(), start()
		running.Go(func() {
			wait()
			took[i] = time.Since(began)
		})
	}
	running.Wait()
	slices.Sort(took)
	return took[len(took)/2]
}

func TestWritesAndReadsTakeOneRoundTrip(t *testing.T) {
	for _, roundTrip := range []time.Duration{5 * time.Millisecond, 80 * time.Millisecond} {
		farGroup(t, roundTrip, func(t *testing.T, l *node, _ *atomic.Int64) {
			read := medianOf(func() func() {
				return func() {
					if _, err := l.E.ReadIndex(t.Context()); err != nil {
						t.Error(err)
					}
				}
			})
			write := medianOf(func() func() {
				ref := l.Send("a")[0]
				return func() {
					if err := l.Outcome(ref).Err; err != nil {
						t.Error(err)
					}
				}
			})
			if max(read, write) > roundTrip*21/20 {
				t.Errorf("a read takes %s, and a write %s", read, write)
			}
		})
	}
}

func TestDistantFollowerKeepsItsConnections(t *testing.T) {
	farGroup(t, 200*time.Millisecond, func(t *testing.T, l *node, dials *atomic.Int64) {
		before := dials.Load()
		for range 30 {
			l.Write("a")
			time.Sleep(time.Second)
		}
		if n := dials.Load() - before; n > 0 {
			t.Errorf("%d new connections", n)
		}
	})
}

// The request that tells a follower of its removal is not lost behind others in flight.
func TestDistantFollowerLearnsOfItsRemoval(t *testing.T) {
	farGroup(t, 80*time.Millisecond, func(t *testing.T, l *node, _ *atomic.Int64) {
		f := l.c.Others(l)[0]
		for range 20 {
			l.Send("a")
			time.Sleep(3 * time.Millisecond)
		}
		if err := l.E.Change(t.Context(), engine.Change{Op: engine.Remove, Node: f.ID}, 0); err != nil {
			t.Fatal(err)
		}
		l.c.Until("the follower knows", func() bool { return !f.E.trans.isMember(f.E.id) })
	})
}
