//go:build unix

package chaos

import (
	"context"
	"fmt"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// TestMovedToNewMachines_procedure starts a new node for each old node, and then drains the old
// nodes, as docs/operating/decommission.md describes. Clients write and read all the time.
func TestMovedToNewMachines_procedure(t *testing.T) {
	onlyLong(t)
	onEngines(t, func(t *testing.T, engine string) {
		c := startAgents(t, options{engine: engine, gossip: "local", snapshotEntries: 500, spares: size})
		l := startLoad(t, c.addresses())
		l.more(200)
		old := c.nodes
		for _, n := range c.spares {
			c.start(n)
		}
		for _, n := range old {
			c.drain(n, c.spares[0])
			l.more(50)
			l.round(n.name + " was drained")
		}
		c.nodes = c.spares
		c.conclude(l)
	})
}

// TestGoneNodeIsReplaced_procedure kills a node and never restarts it. Because replace_after is set,
// a spare node must take over its replicas.
func TestGoneNodeIsReplaced_procedure(t *testing.T) {
	onlyLong(t)
	onVSR(t, func(t *testing.T, engine string) { // the system group is on raft
		c := startAgents(t, options{engine: engine, gossip: "local", snapshotEntries: 500, spares: 1, env: []string{"DIARCHY_REPLACE_AFTER=3s"}})
		l := startLoad(t, c.addresses())
		l.more(200)
		gone, spare := c.leader(), c.spares[0]
		c.start(spare)
		c.kill(gone)
		eventually.NoError(t, spare.name+" takes the place of "+gone.name, func() error {
			s, err := c.status(gone)
			if err == nil && (len(s.GetProblems()) > 0 || len(s.GetMembership().GetMembers()) != size) {
				err = fmt.Errorf("the status is %v", s)
			}
			return err
		})
		l.more(100)
		l.round(gone.name + " was replaced")
		c.nodes = append(c.others(gone), spare)
		c.conclude(l)
	})
}

// drain removes a node (n) from the cluster for good. It sends the requests to another node
// (through). Groups may become smaller.
func (c *agents) drain(n, through *node) {
	c.t.Helper()
	for done := false; !done; {
		eventually.NoError(c.t, "a step of draining "+n.name, func() error {
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			r, err := through.rpc.DrainNode(ctx, &pb.DrainNodeRequest{Node: n.name, Shrink: true})
			if err == nil {
				done = r.GetDone()
				c.t.Logf("drain %s: %v", n.name, r)
			}
			return err
		})
	}
	<-c.of[n].process.Done()
}
