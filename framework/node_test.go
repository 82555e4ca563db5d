package framework_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/prometheus/client_golang/prometheus"
)

// checks are tests that must pass with every engine.
var checks = map[string]func(*testing.T, *rig){
	"FormCreateAndForward":             checkFormCreateAndForward,
	"EachAsyncProposalIsAnsweredOnce":  checkEachAsyncProposalIsAnsweredOnce,
	"RestartWithNewAddresses":          checkRestartWithNewAddresses,
	"GroupsServeWithoutTheSystemGroup": checkGroupsServeWithoutTheSystemGroup,
	"AWipedNodeIsReplaced":             checkAWipedNodeIsReplaced,
	"DestroyAndCreateAnew":             checkDestroyAndCreateAnew,
	"MembershipByName":                 checkMembershipByName,
	"BackupAndRestoreThroughAnyNode":   checkBackupAndRestoreThroughAnyNode,
	"BackupHereNeedsNoQuorum":          checkBackupHereNeedsNoQuorum,
	"RecoverAfterTheQuorumIsLost":      checkRecoverAfterTheQuorumIsLost,
	"DivergentMachineIsRebuilt":        checkDivergentMachineIsRebuilt,
	"CatalogueLearnsOfLostGroup":       checkCatalogueLearnsOfLostGroup,
}

// TestNodes_extended runs the checks on an engine with a log in shared memory, which is fast.
func TestNodes_extended(t *testing.T) {
	for name, check := range checks {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				check(t, newRig(t, newSharedWorld().driver()))
			})
		})
	}
}

// TestNodesOnRaft_extended runs the checks on a real engine.
func TestNodesOnRaft_extended(t *testing.T) {
	for name, check := range checks {
		if name == "EachAsyncProposalIsAnsweredOnce" {
			continue // package enginetest checks this
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, raftengine.Driver())
				r.tune = func(c *NodeConfig) { c.Heartbeat, c.Election = 250*time.Millisecond, 250*time.Millisecond }
				check(t, r)
			})
		})
	}
}

func checkFormCreateAndForward(t *testing.T, r *rig) {
	nodes := r.form(4)
	info := r.create(nodes[3], "notes", 3)
	if len(info.Placed) != 3 {
		t.Fatalf("placed on %v", info.Placed)
	}
	// Every node accepts commands, even the one without a replica.
	want := []string{}
	for i, n := range nodes {
		got := r.propose(n, "notes", fmt.Sprint("c", i))
		want = append(want, fmt.Sprint("c", i))
		if string(got.Value) != fmt.Sprint(i+1) {
			t.Errorf("through %s: %q", n.name, got.Value)
		}
	}
	for _, n := range nodes {
		if got := r.read(n, "notes"); got != strings.Join(want, " ") {
			t.Errorf("read through %s: %q", n.name, got)
		}
	}
	// Creating the same group again returns it. Another group with its name is refused.
	if again := r.create(nodes[0], "notes", 3); again.ID != info.ID {
		t.Errorf("another group: %s and %s", again.ID, info.ID)
	}
	_, err := nodes[0].CreateGroup(r.ctx(5*time.Second), service.GroupSpec{Name: "notes", Machine: "builtin:notes", Replicas: 1})
	if !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), "replicas is 3 and not 1") {
		t.Errorf("a group that differs: %v", err)
	}
}

// hosts returns the leader and the followers of a group with three replicas, and the
// nodes without a replica.
func hosts(t *testing.T, r *rig, nodes []*rigNode, group string) (leader *rigNode, followers, others []*rigNode) {
	t.Helper()
	r.eventually("a leader of "+group, func() bool {
		leader, followers, others = nil, nil, nil
		for _, n := range nodes {
			s, err := n.LocalStatus(group)
			switch {
			case err != nil:
				others = append(others, n)
			case s.Role == "leader":
				leader = n
			default:
				followers = append(followers, n)
			}
		}
		return leader != nil && len(followers) == 2
	})
	return leader, followers, others
}

func TestNoForwardNamesTheLeadersClientAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(4)
		r.create(nodes[0], "notes", 3)
		r.propose(nodes[0], "notes", "x")
		leader, followers, others := hosts(t, r, nodes, "notes")
		for _, n := range append(followers, others...) {
			r.propose(n, "notes", "so that the node knows the leader")
			_, err := n.Propose(r.ctx(5*time.Second), "notes", service.Command{Data: []byte("y"), NoForward: true})
			var e *engine.Error
			if !errors.As(err, &e) || e.Code != engine.CodeNotLeader || e.Happened != engine.No || e.LeaderAddr != "client-of-"+leader.name {
				t.Errorf("through %s: %+v", n.name, e)
			}
		}
	})
}

func checkEachAsyncProposalIsAnsweredOnce(t *testing.T, r *rig) {
	nodes := r.form(4)
	r.create(nodes[0], "notes", 3)
	r.propose(nodes[0], "notes", "first")
	const count = 2000
	for _, n := range nodes {
		var mu sync.Mutex
		told := map[int]int{}
		var wg sync.WaitGroup
		wg.Add(count)
		cs := make([]service.Command, count)
		for i := range cs {
			cs[i].Data = fmt.Appendf(nil, "%s-%d", n.name, i)
		}
		n.ProposeAsync(r.ctx(20*time.Second), "notes", cs, func(i int, _ service.Receipt, err error) {
			mu.Lock()
			told[i]++
			mu.Unlock()
			if err != nil {
				t.Errorf("%s %d: %v", n.name, i, err)
			}
			wg.Done() // panics if a command is answered twice
		})
		wg.Wait()
		if len(told) != count {
			t.Errorf("%s: %d of %d answered", n.name, len(told), count)
		}
	}
	got := strings.Fields(r.read(nodes[0], "notes"))
	slices.Sort(got)
	if twice := len(got) - len(slices.Compact(got)); len(got) != 1+4*count || twice > 0 {
		t.Errorf("of %d commands %d were executed, %d of them twice", 1+4*count, len(got), twice)
	}
}

func checkRestartWithNewAddresses(t *testing.T, r *rig) {
	nodes := r.form(4)
	r.create(nodes[0], "notes", 3)
	r.propose(nodes[0], "notes", "before")
	for _, n := range nodes {
		r.stop(n.name)
	}
	for i, n := range nodes {
		nodes[i] = r.start(n.name)
		if nodes[i].Cluster() == (engine.UUID{}) {
			t.Fatalf("%s has no cluster after the restart", n.name)
		}
	}
	for _, n := range nodes {
		r.propose(n, "notes", "after-"+n.name)
	}
	if got := r.read(nodes[3], "notes"); got != "before after-n1 after-n2 after-n3 after-n4" {
		t.Errorf("%q", got)
	}
}

func checkGroupsServeWithoutTheSystemGroup(t *testing.T, r *rig) {
	tune := r.tune
	r.tune = func(c *NodeConfig) {
		if tune != nil {
			tune(c)
		}
		c.SystemReplicas = 2
	}
	nodes := r.form(5)
	var without []*rigNode // nodes that have no replica of the system group
	for _, n := range nodes {
		if !slices.Contains(n.Self().Groups, service.SystemGroup) {
			without = append(without, n)
		}
	}
	if len(without) != 3 {
		t.Fatalf("%d nodes are without the system group", len(without))
	}
	spec := service.GroupSpec{Name: "notes", Machine: "builtin:notes", Nodes: []engine.NodeID{without[0].id, without[1].id, without[2].id}}
	if _, err := without[0].CreateGroup(r.ctx(10*time.Second), spec); err != nil {
		t.Fatal(err)
	}
	r.propose(without[0], "notes", "before")
	for _, n := range nodes {
		if slices.Contains(n.Self().Groups, service.SystemGroup) {
			r.stop(n.name)
		}
	}
	r.propose(without[1], "notes", "during")
	// Nodes that are started only now can serve requests, too.
	for _, n := range without {
		r.stop(n.name)
	}
	for i, n := range without {
		without[i] = r.start(n.name)
	}
	r.propose(without[2], "notes", "after")
	if got := r.read(without[0], "notes"); got != "before during after" {
		t.Errorf("%q", got)
	}
	_, err := without[0].CreateGroup(r.ctx(2*time.Second), service.GroupSpec{Name: "more", Machine: "builtin:notes", Replicas: 1})
	if err == nil {
		t.Error("a group was created without the catalogue")
	}
}

// A bubble fails its test if a goroutine remains.
func TestCloseLeavesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, raftengine.Driver())
		r.tune = func(c *NodeConfig) {
			c.Heartbeat, c.Election = 250*time.Millisecond, 250*time.Millisecond
			c.Metrics = prometheus.NewRegistry()
		}
		nodes := r.form(4)
		r.create(nodes[0], "notes", 3)
		for _, n := range nodes {
			r.propose(n, "notes", "x")
		}
		ctx, cancel := context.WithCancel(context.Background())
		var wg sync.WaitGroup
		for _, n := range nodes {
			wg.Go(func() {
				err := n.TailFrom(ctx, "notes", service.Token{}, func(service.TailEntry) error { return nil })
				if err == nil {
					t.Error("a tail ended without an error")
				}
			})
			wg.Go(func() { _, _ = n.WaitAfter(ctx, "notes", service.Token{Number: 1000}) })
		}
		for _, n := range nodes {
			r.stop(n.name)
		}
		cancel()
		wg.Wait()
		if _, err := nodes[0].Propose(context.Background(), "notes", service.Command{Data: []byte("x")}); err == nil {
			t.Error("a closed node accepted a command")
		}
	})
}
