// Package clustertest tests a state machine and its clients on a real cluster, under faults.
//
//	func TestBuy(t *testing.T) {
//		clustertest.Run(t, clustertest.Config{Machine: seats.New}, func(t *testing.T, c *clustertest.Cluster) {
//			c.LoseReply()
//			ticket, err := seats.Buy.Call(t.Context(), c.Group(), seats.Order{Seat: 12})
//			…
//			c.Kill(c.Leader())
//			c.Advance(10 * time.Minute)
//		})
//	}
//
// The nodes, engines and clients are those of production. They run in the test's process, without plugin processes, TLS
// or gossip. Every replica checks the invariant after each batch, and results are compared across replicas and restarts.
//
// # Simulated time
//
// The test runs in a [testing/synctest] bubble, on a network in memory. The clock starts in the year 2000, for your code
// too, and advances only while every goroutine waits for a channel, a timer, a WaitGroup or a Cond. It stands still while
// one waits for a socket or a mutex. So use [Config].Loopback for code that opens sockets, or holds a mutex during a call.
//
// # The race detector
//
// With -race, importing this package sets GOMAXPROCS to 1 for the whole test binary, because the detector of Go 1.26 can
// crash when two threads run a bubble's timers. It still finds races. The flag -cpu undoes this protection.
//
// Read clustertest.go first, then faults.go and chaos.go. To test a state machine alone, use package fsm/fsmtest.
package clustertest

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
)

// Config describes a cluster. Only Machine is required.
type Config struct {
	// Machine returns a new, empty state machine. It is called for each replica, and again after a restart.
	Machine func() fsm.Machine
	// Group is the group's name. The default is the state machine's name.
	Group string
	// OtherGroups has further groups by name, each with its state machine. A test can also create groups itself, with
	// [client.Client.CreateGroupFrom]. All are checked like the first.
	OtherGroups map[string]func() fsm.Machine
	// Engine is "raft" or "vsr". By default the test runs on each.
	Engine string
	// Nodes is the number of nodes, each with a replica of these groups. The default is 3.
	Nodes int
	// Loopback runs the test in real time, with TCP on 127.0.0.1.
	Loopback bool
	// Seed is the seed of [Cluster.Chaos]. By default each run has another, which the test's log shows.
	Seed uint64
	// Logger receives the logs of the nodes. By default they are discarded.
	Logger *slog.Logger
}

// Run runs a subtest for each engine, with a new cluster whose groups have leaders. After the function has returned,
// it calls [Cluster.Check] and stops the cluster. In simulated time the function must not call t.Run or t.Parallel.
func Run(t *testing.T, config Config, test func(t *testing.T, c *Cluster)) {
	t.Helper()
	groups, err := describeGroups(t, config)
	if err != nil {
		t.Fatalf("clustertest: %v", err)
	}
	config.Group, config.Nodes = groups[0].name, cmp.Or(config.Nodes, 3)
	config.Seed, config.Logger = cmp.Or(config.Seed, rand.Uint64()), cmp.Or(config.Logger, slog.New(slog.DiscardHandler))
	engines := []string{"raft", "vsr"}
	if config.Engine != "" {
		engines = []string{config.Engine}
	}
	for _, config.Engine = range engines {
		c := &Cluster{config: config, groups: groups, random: rand.New(rand.NewPCG(config.Seed, 0))}
		t.Run(config.Engine, func(t *testing.T) {
			if c.config.Loopback {
				c.run(t, noderig.NewOnLoopback(t), test)
				return
			}
			defer c.explainStandstill(t.Name())()
			synctest.Test(t, func(t *testing.T) { c.run(t, noderig.New(t), test) })
		})
	}
}

// A Cluster is a running cluster, whose nodes are called n1, n2 and so on. A method that cannot do its work ends the
// test, so call the methods on the test's goroutine. Group, NewClient, ClientConfig, LoseReply and LoseReplies work on any.
type Cluster struct {
	t      *testing.T
	config Config
	groups []group
	rig    *noderig.Cluster
	nodes  []*node
	group  *client.Group
	random *rand.Rand
	began  time.Time

	// healthy ends at the first failure that is found in the background.
	healthy context.Context
	fail    context.CancelCauseFunc

	clients    clients
	replies    replies
	results    results
	advancing  atomic.Bool  // the test waits on purpose
	rounds     atomic.Int64 // of the supervisor
	partitions int64        // so far
}

func (c *Cluster) run(t *testing.T, rig *noderig.Cluster, test func(*testing.T, *Cluster)) {
	c.t, c.rig, c.began = t, rig, time.Now()
	c.healthy, c.fail = context.WithCancelCause(context.Background())
	var specs []service.GroupSpec
	for _, g := range c.groups {
		spec := service.GroupSpec{Name: g.name, Engine: c.config.Engine, Machine: g.machine, Replicas: c.config.Nodes}
		if err := spec.WithDefaults().Validate(); err != nil {
			t.Fatalf("clustertest: invalid Config: %v", err)
		}
		specs = append(specs, spec)
	}
	for i := range c.config.Nodes {
		c.nodes = append(c.nodes, c.newNode(fmt.Sprintf("n%d", i+1)))
	}
	var supervisor sync.WaitGroup
	supervisor.Go(c.supervise)
	t.Cleanup(func() {
		c.fail(errTestEnded)
		supervisor.Wait()
		c.clients.close()
		for _, n := range c.nodes {
			n.kill()
		}
	})
	for _, n := range c.nodes {
		c.start(n)
	}
	rig.Form()
	for _, spec := range specs {
		if _, err := c.nodes[0].process.Load().Node.Ensure(c.healthy, spec); err != nil {
			t.Fatalf("clustertest: create group %s: %v", spec.Name, err)
		}
	}
	c.Check()
	c.group = c.NewClient().Group(c.config.Group)

	test(t, c)

	if !t.Failed() {
		c.Check()
	}
}

// Group returns the group of [Config].Machine, through a client that the cluster owns. [Cluster.NewClient] reaches all groups.
func (c *Cluster) Group() *client.Group { return c.group }

// Nodes returns the names of all nodes, running or not.
func (c *Cluster) Nodes() (names []string) {
	for _, n := range c.nodes {
		names = append(names, n.name)
	}
	return names
}

// Advance lets time pass, for the cluster and for your code. Timers fire and sessions expire on the way.
//
// Every heartbeat is simulated, so the cost grows with d. To skip hours, kill all nodes first, and restart them afterwards.
// On loopback, Advance sleeps.
func (c *Cluster) Advance(d time.Duration) {
	c.advancing.Store(true)
	defer c.advancing.Store(false)
	notify.Sleep(c.healthy, d)
}

// logf adds a line to the history of faults, which a failed test shows.
func (c *Cluster) logf(format string, args ...any) {
	c.t.Helper()
	c.t.Logf("at %s: %s", time.Since(c.began).Round(time.Millisecond), fmt.Sprintf(format, args...))
}

// await polls until a function returns no error, or ends the test.
func (c *Cluster) await(what string, try func(context.Context) error) {
	c.t.Helper()
	eventually.NoError(c.t, what, func() error {
		if c.healthy.Err() != nil {
			c.t.FailNow() // the supervisor reports why
		}
		ctx, cancel := context.WithTimeout(c.healthy, 30*time.Second)
		defer cancel()
		return try(ctx)
	})
}
