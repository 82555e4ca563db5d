// Package nodetest runs a small cluster within a test, for authors of state machines. The
// nodes are real ones, on loopback ports and on disk.
//
// Audience: tests that need the nodes themselves. For a client, faults and simulated time, use package clustertest.
package nodetest

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
)

// closeWithin is long, because the computer may be busy with other tests.
const closeWithin = 2 * time.Minute

// Start runs n nodes that have formed a cluster. They are closed when the test ends, if
// the test has not closed them before. In every group that is created on them, the
// parameter "machine" creates the state machines, whatever GroupSpec.Machine says. The system
// group runs on the engine called raft.
func Start(t testing.TB, n int, engines map[string]engine.Driver, machine fsm.Factory) []*framework.Node {
	t.Helper()
	c := inprocess.New(inprocess.Config{Dir: t.TempDir(), NoGossip: true})
	var nodes []*framework.Node
	for i := range n {
		m, err := c.Start(t.Context(), framework.NodeConfig{
			Name: "n" + strconv.Itoa(i+1), Engines: engines, Machines: func(string, string) (fsm.Factory, error) { return machine, nil },
		}, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			ctx, cancel := context.WithTimeout(context.Background(), closeWithin)
			defer cancel()
			if err := m.Close(ctx); err != nil {
				t.Errorf("close a node: %v", err)
			}
		})
		nodes = append(nodes, m.Node)
	}
	if err := c.Form(t.Context()); err != nil {
		t.Fatal(err)
	}
	return nodes
}
