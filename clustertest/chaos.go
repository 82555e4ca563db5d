package clustertest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

const (
	workers = 4
	// faultMax exceeds the timeouts that services usually have.
	faultMax = 15 * time.Second
	// operationMax lets an operation outlast several faults in a row.
	operationMax = 2 * time.Minute
	// flightTime is about how long a command takes on the network in memory.
	flightTime = 6 * time.Millisecond
)

// Chaos runs a workload among random faults for about the time d. It then waits for the workload, and calls [Cluster.Check].
//
// Four goroutines call the operation over and over, each with its own r and with short pauses. An error fails the test,
// so return nil for those that you expect. ctx ends two minutes after the call began.
//
// The faults come one at a time, and each kind at least once: a crash of the leader, of any node and of all nodes; a
// partition of the leader and of any node; one lost reply, and the loss of all. Each lasts up to d/8, and at most 15 s.
//
// [Config].Seed reproduces the order and length of the faults, and the numbers from r. It does not reproduce the
// scheduling of goroutines, the winners of elections or the clients' backoff. So a failure may need several runs to recur.
func (c *Cluster) Chaos(d time.Duration, operation func(ctx context.Context, r *rand.Rand) error) {
	c.t.Helper()
	if d < time.Second {
		c.t.Fatalf("clustertest: Chaos needs at least a second, not %s", d)
	}
	c.logf("chaos with Config.Seed = %d", c.config.Seed)
	c.endFaults()
	longest := min(faultMax, d/8)
	w := workload{operation: operation, pauseMax: longest / 16, wake: notify.New(), stop: make(chan struct{})}
	var running sync.WaitGroup
	for range workers {
		r := rand.New(rand.NewPCG(c.random.Uint64(), 0))
		running.Go(func() {
			if err := w.run(c.healthy, r); err != nil {
				c.fail(fmt.Errorf("the workload has failed: %w", err))
			}
		})
	}
	finish := sync.OnceFunc(func() {
		close(w.stop)
		running.Wait()
	})
	defer finish() // if a fault ends the test
	for _, f := range drawFaults(c.random, d, longest, c.Nodes()) {
		leader := c.Leader()
		c.Advance(longest / 8)
		w.wake.Raise() // so that the fault meets commands in flight
		c.Advance(f.delay)
		c.inject(f, leader)
		c.Advance(f.length)
		c.logf("end the fault")
		c.endFaults()
	}
	finish()
	c.Check()
}

type workload struct {
	operation func(context.Context, *rand.Rand) error
	pauseMax  time.Duration
	wake      *notify.Signal
	stop      chan struct{}
}

func (w *workload) run(ctx context.Context, r *rand.Rand) error {
	for {
		limited, cancel := context.WithTimeout(ctx, operationMax)
		err := w.operation(limited, r)
		cancel()
		if err != nil {
			return err
		}
		select {
		case <-w.stop:
			return nil
		case <-w.wake.Wait():
		case <-time.After(upTo(r, w.pauseMax)):
		}
	}
}

type faultKind int

const (
	killLeader faultKind = iota
	killNode
	killAll
	partitionLeader
	partitionNode
	loseReply
	loseReplies
	faultKinds
)

type fault struct {
	kind          faultKind
	node          string
	delay, length time.Duration
}

// drawFaults returns faults for the time d, in rounds that have each kind once.
func drawFaults(r *rand.Rand, d, longest time.Duration, nodes []string) (faults []fault) {
	for {
		for _, kind := range r.Perm(int(faultKinds)) {
			f := fault{faultKind(kind), nodes[r.IntN(len(nodes))], upTo(r, flightTime), longest - upTo(r, longest*7/8)}
			if f.kind == loseReplies { // it shows only if it outlasts a timeout
				f.length = longest
			}
			faults = append(faults, f)
			if d -= f.length + longest/8; d <= 0 {
				return faults
			}
		}
	}
}

func (c *Cluster) inject(f fault, leader string) {
	c.t.Helper()
	switch f.kind {
	case killLeader:
		c.Kill(leader)
	case killNode:
		// The node restarts from a snapshot, if it can take one now. Otherwise it replays its log, as the others do.
		ctx, cancel := context.WithTimeout(c.healthy, faultMax)
		defer cancel()
		host := c.named([]string{f.node})[0].process.Load().Node
		for _, group := range host.Self().Groups {
			if group != service.SystemGroup {
				_, _ = host.TakeSnapshot(ctx, group)
			}
		}
		c.Kill(f.node)
	case killAll:
		c.Kill(c.Nodes()...)
	case partitionLeader:
		c.Partition(leader)
	case partitionNode:
		c.Partition(f.node)
	case loseReply:
		c.LoseReply()
	case loseReplies:
		c.LoseReplies(f.length)
	}
}

func upTo(r *rand.Rand, d time.Duration) time.Duration { return time.Duration(r.Int64N(int64(d))) }
