package framework_test

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/streamnet"
)

// These tests use a node without a replica of the group, while nodes with a replica are
// silent. A connection without any traffic ends by itself after 15 s. The node must not
// wait for that, so the tests must succeed earlier.
const beforeGivenUp = 10 * time.Second

// formWithOutsider starts four nodes, and a group that has the commands x and y. The group has
// replicas on three of the nodes; the fourth node is the outsider.
func formWithOutsider(t *testing.T, tune func(*NodeConfig)) (r *rig, outsider, leader *rigNode, followers []*rigNode) {
	r = newRig(t, newSharedWorld().driver())
	r.tune = tune
	nodes := r.form(4)
	r.create(nodes[0], "notes", 3)
	r.propose(nodes[0], "notes", "x")
	leader, followers, others := hosts(t, r, nodes, "notes")
	r.propose(others[0], "notes", "y")       // the outsider now has connections and knows the leader
	t.Cleanup(others[0].member.Faults.Clear) // otherwise the nodes wait for each other when they close
	return r, others[0], leader, followers
}

// Any replica can answer a stale read, but only the replica that is asked last is
// reachable.
func TestReadsSkipSilentReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, outsider, leader, followers := formWithOutsider(t, nil)
		replicas := append(followers, leader)
		slices.SortFunc(replicas, func(a, b *rigNode) int { return cmp.Compare(a.id, b.id) }) // the order in which they are asked
		for _, silent := range replicas[:2] {
			outsider.member.Faults.Cut(silent.id, streamnet.BothWays)
		}
		if a, err := outsider.Query(r.ctx(beforeGivenUp), "notes", service.ReadQuery{Consistency: service.Stale}); err != nil || len(a.Value) == 0 {
			t.Errorf("a stale read: %q, %v", a.Value, err)
		}
		if now, err := outsider.WaitAfter(r.ctx(beforeGivenUp), "notes", service.Token{}); err != nil || now.Number == 0 {
			t.Errorf("wait for a command: %d, %v", now.Number, err)
		}
		enough := errors.New("enough")
		if err := outsider.TailFrom(r.ctx(beforeGivenUp), "notes", service.Token{Number: 1}, func(service.TailEntry) error { return enough }); !errors.Is(err, enough) {
			t.Errorf("tail: %v", err)
		}
	})
}

// A Tail continues on another replica when the followed replica falls silent.
func TestTailLeavesSilentReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, outsider, leader, followers := formWithOutsider(t, nil)
		heard := make(chan string, 10)
		ctx, cancel := context.WithCancel(r.ctx(time.Minute))
		ended := make(chan error, 1)
		go func() {
			ended <- outsider.TailFrom(ctx, "notes", service.Token{Number: 1}, func(e service.TailEntry) error { heard <- string(e.Data); return nil })
		}()
		for _, want := range []string{"x", "y"} {
			if got := <-heard; got != want {
				t.Fatalf("heard %q, expected %q", got, want)
			}
		}
		for _, silent := range followers {
			outsider.member.Faults.Cut(silent.id, streamnet.BothWays)
			r.miss(silent)
		}
		r.propose(leader, "notes", "z")
		select {
		case got := <-heard:
			if got != "z" {
				t.Errorf("heard %q", got)
			}
		case <-time.After(beforeGivenUp):
			t.Error("the next command did not arrive")
		}
		cancel()
		<-ended
	})
}

// A node without a replica asks the group's other nodes for the new leader.
func TestSilentLeaderIsReplacedWithoutLocalReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, outsider, leader, followers := formWithOutsider(t, nil)
		outsider.member.Faults.Cut(leader.id, streamnet.BothWays)
		ctx := r.ctx(beforeGivenUp)
		ended := make(chan error, 2)
		go func() { _, err := outsider.Query(ctx, "notes", service.ReadQuery{}); ended <- err }()
		go func() { ended <- outsider.OpenSession(ctx, "notes", service.SessionID{1}, service.SessionOptions{}) }()
		handOver(ctx, r, followers)
		for range 2 {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}
		if _, err := outsider.Propose(ctx, "notes", service.Command{Data: []byte("z"), Session: service.Session{ID: service.SessionID{1}, Seq: 1}}); err != nil {
			t.Error(err)
		}
	})
}

// A node that gossip reports as failed must not delay the status.
func TestStatusSkipsSilentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, outsider, leader, followers := formWithOutsider(t, func(c *NodeConfig) { c.CallTimeout = time.Minute })
		outsider.member.Faults.Cut(followers[0].id, streamnet.BothWays)
		r.miss(followers[0])
		r.eventually("a status without the silent node", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			defer cancel()
			s, err := outsider.GroupStatus(ctx, "notes")
			return ctx.Err() == nil && err == nil && s.Leader == leader.id
		})
	})
}
