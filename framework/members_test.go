package framework_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func checkAWipedNodeIsReplaced(t *testing.T, r *rig) {
	nodes := r.form(3)
	r.create(nodes[0], "notes", 3)
	r.propose(nodes[0], "notes", "before")
	old := nodes[2].id
	cluster := nodes[0].Cluster()
	r.stop("n3")
	if err := os.RemoveAll(nodes[2].dir); err != nil {
		t.Fatal(err)
	}
	r.propose(nodes[0], "notes", "without")
	early := make(chan error, 1) // result of a call that is made before the node is back
	go func() { early <- nodes[1].Replace(r.ctx(30*time.Second), service.SystemGroup, "n3", "n3", false) }()
	time.Sleep(3 * time.Second) // simulated: the call has found the old node under that name
	fresh := r.start("n3")
	if fresh.id == old {
		t.Fatal("the wiped node has its old id")
	}
	if err := fresh.Join(r.ctx(5*time.Second), cluster); err != nil {
		t.Fatal(err)
	}
	r.registered(fresh) // the new node takes over the name
	if _, err := fresh.LocalStatus("notes"); err == nil {
		t.Fatal("the wiped node has a replica before it was given one")
	}
	r.eventually("the group's status says what to do", func() bool {
		status, err := nodes[0].GroupStatus(r.ctx(5*time.Second), "notes")
		return err == nil && strings.Contains(strings.Join(status.Problems, "\n"), "diarchy group replace notes n3 n3")
	})
	if err := <-early; err != nil {
		t.Fatalf("replace, called before the node was back: %v", err)
	}
	unready := func(q service.Question) string { return strings.Join(fresh.Unready(r.ctx(5*time.Second), q), "\n") }
	r.eventually("the node is ready, but not for the next restart", func() bool {
		return unready(service.ForAll) == "" && strings.Contains(unready(service.ForRestart), "diarchy group replace notes n3 n3")
	})
	for _, group := range []string{"notes", service.SystemGroup} {
		if group != service.SystemGroup { // there the early call has done it
			r.must(fresh.Replace(r.ctx(30*time.Second), group, "n3", "n3", false))
		}
		var refusal error
		r.eventually("the node knows that the old one has left "+group, func() bool { // until then, this repeats the call above
			refusal = fresh.Replace(r.ctx(30*time.Second), group, "n3", "n3", false)
			return refusal != nil
		})
		if !errors.Is(refusal, engine.ErrConflict) || engine.HappenedOf(refusal) != engine.No {
			t.Fatalf("replace of a voter that runs in %s: %v", group, refusal)
		}
		// A repeated call succeeds and changes nothing.
		if err := fresh.Replace(r.ctx(30*time.Second), group, string(old), "n3", false); err != nil {
			t.Fatalf("replace in %s again: %v", group, err)
		}
		status, err := nodes[1].GroupStatus(r.ctx(5*time.Second), group)
		if err != nil {
			t.Fatal(err)
		}
		m, ok := status.Membership.Find(fresh.id)
		if _, stays := status.Membership.Find(old); !ok || m.Suffrage != engine.Voter || stays || status.Membership.Voters() != 3 {
			t.Fatalf("%s: %+v", group, status.Membership)
		}
	}
	r.eventually("the old node is forgotten", func() bool {
		all, _ := nodes[0].Nodes(r.ctx(time.Second))
		return len(all) == 3
	})
	r.eventually("the restart may go on", func() bool { return unready(service.ForRestart) == "" })
	r.propose(fresh, "notes", "after")
	r.eventually("the new replica has everything", func() bool {
		a, err := fresh.Query(r.ctx(time.Second), "notes", service.ReadQuery{Consistency: service.Stale})
		return err == nil && string(a.Value) == "before without after"
	})
}

func TestTwoNodesWithTheSameName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(3)
		twin, err := r.tryStart("n2", filepath.Join(r.dir, "twin"))
		if err != nil {
			t.Fatal(err)
		}
		if err := twin.Join(r.ctx(time.Second), nodes[0].Cluster()); err != nil {
			t.Fatal(err)
		}
		err = twin.AwaitRegistered(r.ctx(15 * time.Second))
		if !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), string(nodes[1].id)) {
			t.Fatalf("a second n2: %v", err)
		}
	})
}

// Two new nodes may ask each other for the catalogue first. Neither has it, but both must
// still join.
func TestTwoNodesJoinAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		first := r.form(1)[0]
		second, third := r.start("n2"), r.start("n3")
		for _, n := range []*rigNode{second, third} {
			if err := n.Join(r.ctx(time.Second), first.Cluster()); err != nil {
				t.Fatal(err)
			}
		}
		r.registered(second)
		r.registered(third)
	})
}

func TestDataDirBelongsToOneNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(1)
		if _, err := LoadNodeID(nodes[0].dir); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), fmt.Sprint(os.Getpid())) {
			t.Errorf("a second process: %v", err)
		}
		r.stop("n1")
		if _, err := r.tryStart("other", nodes[0].dir); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), `belongs to node "n1"`) {
			t.Errorf("another name: %v", err)
		}
		c := NodeConfig{
			ID: "00000000-0000-4000-8000-000000000000", Name: "n1", DataDir: nodes[0].dir, Streams: nodes[0].member.Streams,
			Engines: map[string]engine.Driver{"raft": r.driver},
		}
		if _, err := OpenNode(context.Background(), c); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), "belongs to node "+string(nodes[0].id)) {
			t.Errorf("another id: %v", err)
		}
		n := r.start("n1")
		if n.id != nodes[0].id {
			t.Errorf("the node's id has changed")
		}
		if err := n.Join(r.ctx(time.Second), engine.UUID{1}); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), "belongs to cluster "+n.Cluster().String()) {
			t.Errorf("another cluster: %v", err)
		}
		if err := os.Chmod(n.dir, 0o777); err != nil {
			t.Fatal(err)
		}
		if _, err := LoadNodeID(n.dir); err == nil || !strings.Contains(err.Error(), "chmod 700") {
			t.Errorf("a directory that everyone can write to: %v", err)
		}
	})
}

func checkMembershipByName(t *testing.T, r *rig) {
	nodes := r.form(4)
	r.create(nodes[0], "notes", 3)
	r.propose(nodes[0], "notes", "x")
	leader, followers, others := hosts(t, r, nodes, "notes")
	spare := others[0]
	change := func(op engine.ChangeOp, node string) {
		t.Helper()
		if err := spare.ChangeMembership(r.ctx(20*time.Second), "notes", service.ChangeRequest{Op: op, Node: node}); err != nil {
			t.Fatalf("%s %s: %v", op, node, err)
		}
	}
	suffrage := func(n *rigNode) string {
		t.Helper()
		s, err := spare.GroupStatus(r.ctx(5*time.Second), "notes")
		if err != nil {
			t.Fatal(err)
		}
		m, ok := s.Membership.Find(n.id)
		if !ok {
			return "none"
		}
		return m.Suffrage.String()
	}
	change(engine.AddLearner, spare.name)
	change(engine.AddLearner, spare.name) // a repeated change is a success
	if got := suffrage(spare); got != "learner" {
		t.Fatalf("%s is %s", spare.name, got)
	}
	change(engine.Promote, spare.name)
	change(engine.Demote, followers[0].name)
	if got := suffrage(spare) + " " + suffrage(followers[0]); got != "voter learner" {
		t.Fatal(got)
	}
	change(engine.Remove, leader.name) // the leader hands leadership over first
	r.eventually("the removed replica stops", func() bool {
		_, err := leader.LocalStatus("notes")
		return errors.Is(err, engine.ErrNoSuchGroup)
	})
	if got := suffrage(leader); got != "none" {
		t.Fatalf("the removed leader is a %s", got)
	}
	if _, err := os.Stat(filepath.Join(leader.dir, "groups")); err != nil {
		t.Fatalf("the removed replica's data was not kept: %v", err)
	}
	r.stop(leader.name)
	leader = r.start(leader.name)
	r.propose(leader, "notes", "y")
	if _, err := leader.LocalStatus("notes"); err == nil {
		t.Fatal("the removed replica has started again")
	}
	if err := spare.ChangeMembership(r.ctx(time.Second), "notes", service.ChangeRequest{Op: engine.Promote, Node: "n9"}); !errors.Is(err, engine.ErrNoSuchNode) {
		t.Fatalf("promote an unknown node: %v", err)
	}
	for op, err := range map[string]error{ // as from a variable that is not set
		"remove":  spare.ChangeMembership(r.ctx(5*time.Second), "notes", service.ChangeRequest{Op: engine.Remove}),
		"replace": spare.Replace(r.ctx(5*time.Second), "notes", "", leader.name, false),
	} {
		if !errors.Is(err, engine.ErrNoSuchNode) {
			t.Fatalf("%s a node without a name: %v", op, err)
		}
	}
	if err := spare.Transfer(r.ctx(5*time.Second), "notes", spare.name); err != nil {
		t.Fatal(err)
	}
	if s, _ := spare.LocalStatus("notes"); s.Role != "leader" {
		t.Fatalf("after the transfer %s is %s", spare.name, s.Role)
	}
}

func TestGroupStatusNamesProblems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(3)
		r.create(nodes[0], "notes", 3)
		r.propose(nodes[0], "notes", "x")
		r.eventually("the status has no problems", func() bool {
			s, err := nodes[0].GroupStatus(r.ctx(5*time.Second), "notes")
			return err == nil && len(s.Problems) == 0 && len(s.Replicas) == 3
		})
		problems := func() string {
			s, err := nodes[0].GroupStatus(r.ctx(5*time.Second), "notes")
			if err != nil {
				t.Fatal(err)
			}
			return strings.Join(s.Problems, "; ")
		}
		r.stop("n3")
		if got := problems(); !strings.Contains(got, "n3 cannot be reached") || !strings.Contains(got, "quorum is at risk: 2 of 3") {
			t.Errorf("one down: %s", got)
		}
		r.stop("n2")
		if got := problems(); !strings.Contains(got, "start n2 or n3") || strings.Contains(got, "at risk") {
			t.Errorf("two down: %s", got)
		}
		_, err := nodes[0].Propose(r.ctx(500*time.Millisecond), "notes", service.Command{Data: []byte("y")})
		if err == nil || engine.HappenedOf(err) != engine.No {
			t.Errorf("propose without a quorum: %v", err)
		}
	})
}

// A replica that has lost its data no longer knows how it has voted, so it must not start
// empty.
func TestReplicaWithLostDataDoesNotStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(3)
		info := r.create(nodes[0], "notes", 3)
		r.propose(nodes[0], "notes", "x")
		r.eventually("n3 runs its replica", func() bool { // the command has needed only a majority
			s, err := nodes[2].LocalStatus("notes")
			return err == nil && s.Machine.State == "running"
		})
		r.stop("n3")
		if err := os.RemoveAll(filepath.Join(nodes[2].dir, "groups", info.ID.String(), "replica")); err != nil {
			t.Fatal(err)
		}
		nodes[2] = r.start("n3")
		r.eventually("the replica reports why it does not run", func() bool {
			s, err := nodes[2].LocalStatus("notes")
			return err == nil && s.Role == "stopped" && strings.Contains(s.Err, "is gone: it cannot vote in its old place")
		})
		r.eventually("the other nodes say what to do", func() bool { // possible only after the other nodes have reached n3
			s, err := nodes[0].GroupStatus(r.ctx(5*time.Second), "notes")
			return err == nil && strings.Contains(strings.Join(s.Problems, "\n"), "diarchy group replace notes")
		})
		r.propose(nodes[2], "notes", "through n3")
	})
}
