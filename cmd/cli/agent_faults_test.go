//go:build unix

package cli

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// TestFaultsOfNodes_extended injects network and disk faults into the leader of two groups, one on
// each engine, and removes the faults again. Another node must take over each time, and all
// replicas must recover.
func TestFaultsOfNodes_extended(t *testing.T) {
	t.Parallel()
	blocks := ""
	for _, engine := range engineNames() {
		blocks += fmt.Sprintf("group %q {\n  engine = %q\n  machine = \"builtin:kv\"\n  replicas = 3\n}\n", engine, engine)
	}
	cl := newAgents(t, dev.ClusterConfig{Binary: binary, Dir: tempHere(t), Nodes: 3, Blocks: blocks, AnyPorts: true, Faults: true})
	if err := cl.Start(eventually.Context(t)); err != nil {
		t.Fatal(err)
	}
	victim := cl.Nodes[0]
	h := &faultyCluster{t: t, cl: cl, victim: victim}
	h.awaitRecovered()

	h.makeLeader()
	h.do(cl.Cut(victim))
	h.awaitOtherLeader("the node is cut off")
	h.awaitGossipStatus("failed")
	h.do(cl.Heal(victim))
	h.awaitRecovered()
	h.awaitGossipStatus("alive")

	h.makeLeader()
	for _, n := range cl.Nodes[1:] {
		h.do(cl.CutOneWay(n, victim))
	}
	h.awaitOtherLeader("the node receives nothing")
	h.do(cl.Heal(victim))
	h.awaitRecovered()

	h.makeLeader()
	h.do(cl.SlowDisk(victim, time.Hour))
	h.put()
	h.awaitOtherLeader("the node's disk hangs")
	h.do(cl.HealDisk(victim))
	h.awaitRecovered()

	h.makeLeader()
	h.do(cl.FullDisk(victim))
	h.put()
	h.awaitOtherLeader("the node's disk is full")
	h.do(cl.HealDisk(victim))
	victim.Process().Kill()
	h.do(cl.Cut(victim)) // also works on a node that is not running
	h.do(victim.Start())
	h.awaitOtherLeader("the node was cut off before it started")
	h.do(cl.Heal(victim))
	h.do(victim.WaitReady(eventually.Context(t)))
	h.awaitRecovered()

	began := time.Now()
	h.do(cl.SlowNetwork(100*time.Millisecond, 0, 0))
	h.put()
	if took := time.Since(began); took < 200*time.Millisecond {
		t.Errorf("a write took %v over a network that takes 100 ms each way", took)
	}
	h.do(cl.SlowNetwork(0, 0, 0))
	h.put()
}

// faultyCluster is a cluster of three nodes. Most faults are injected into only one
// of them, the victim.
type faultyCluster struct {
	t      *testing.T
	cl     *dev.Cluster
	victim *dev.Node
}

func (h *faultyCluster) ctx() context.Context { return eventually.Context(h.t) }

func (h *faultyCluster) do(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *faultyCluster) awaitRecovered() {
	h.t.Helper()
	for _, g := range engineNames() {
		_, err := h.cl.AwaitGroup(h.ctx(), g, dev.AllRunning(3))
		h.do(err)
	}
}

// makeLeader makes the victim the leader of every group.
func (h *faultyCluster) makeLeader() {
	h.t.Helper()
	for _, g := range engineNames() {
		_, err := h.cl.AwaitGroup(h.ctx(), g, func(s *pb.GroupStatusResponse) error {
			if l, err := h.cl.Leader(s); err != nil || l == h.victim {
				return err
			}
			_, err := h.victim.RPC().Transfer(h.ctx(), &pb.TransferRequest{Group: g, ToNode: h.victim.Name})
			return errors.Join(err, errors.New("the victim was just asked to lead"))
		})
		h.do(err)
	}
}

// awaitOtherLeader waits until the other nodes report a new leader for every group.
func (h *faultyCluster) awaitOtherLeader(why string) {
	h.t.Helper()
	for _, g := range engineNames() {
		eventually.True(h.t, why+": another leads "+g, func() bool {
			s, err := h.cl.Nodes[1].RPC().GroupStatus(h.ctx(), &pb.GroupStatusRequest{Group: g})
			if err != nil {
				return false
			}
			l, err := h.cl.Leader(s)
			return err == nil && l != h.victim
		})
	}
}

func (h *faultyCluster) put() {
	h.t.Helper()
	c := clientOf(h.t, h.cl)
	for _, g := range engineNames() {
		_, err := c.Group(g).KV().Put(h.ctx(), "key", []byte("value"), 0)
		h.do(err)
	}
}

// awaitGossipStatus waits until another node's gossip has this status for the victim.
func (h *faultyCluster) awaitGossipStatus(status string) {
	h.t.Helper()
	eventually.True(h.t, "the victim's status in gossip is "+status, func() bool {
		pool, err := h.cl.Nodes[1].RPC().Members(h.ctx(), &pb.MembersRequest{})
		h.do(err)
		for _, m := range pool.GetMembers() {
			if m.GetName() == h.victim.Name && m.GetStatus() == status {
				return true
			}
		}
		return false
	})
}
