package framework_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/streamnet"
)

// The group has a quorum all the time, so the tail must not say no_quorum.
func TestTailOutlivesARollingRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, outsider, leader, followers := formWithOutsider(t, nil)
		ctx, cancel := context.WithCancel(r.ctx(time.Minute))
		defer cancel()
		heard, ended := make(chan string, 10), make(chan error, 1)
		go func() {
			ended <- outsider.TailFrom(ctx, "notes", service.Token{Number: 3}, func(e service.TailEntry) error { heard <- string(e.Data); return nil })
		}()
		pass := func(data string) {
			r.propose(outsider, "notes", data)
			select {
			case got := <-heard:
				if got != data {
					t.Fatalf("heard %q, expected %q", got, data)
				}
			case err := <-ended:
				t.Fatalf("before %q: %v", data, err)
			}
		}
		pass("first")
		replicas := append(followers, leader)
		slices.SortFunc(replicas, func(a, b *rigNode) int { return cmp.Compare(a.id, b.id) }) // the order in which they are asked
		for _, n := range replicas {
			time.Sleep(200 * time.Millisecond) // a Tick must pass for the replica to count as followed
			r.stop(n.name)
			pass("without " + n.name)
			r.registered(r.start(n.name))
		}
	})
}

// lagging is an engine's host that gets no entries.
type lagging struct{ engine.Host }

func (lagging) Announce([]engine.Entry, engine.Position) {}

// A replica that has not heard of a restore cannot know whether a history is old or new.
func TestLaggingReplicaAsksTheOthersAboutAHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		world := newSharedWorld().driver()
		r := newRig(t, world)
		nodes := r.form(3)
		r.create(nodes[0], "notes", 3)
		old := r.propose(nodes[0], "notes", "x").Token
		leader, followers, _ := hosts(t, r, nodes, "notes")
		r.stop(followers[0].name)
		var archive bytes.Buffer
		_, err := leader.Backup(r.ctx(10*time.Second), "notes", &archive)
		r.must(err)
		_, err = leader.Restore(r.ctx(10*time.Second), "notes", &archive, service.RestoreOptions{})
		r.must(err)
		seen := r.propose(leader, "notes", "y").Token
		next := r.propose(leader, "notes", "z").Token

		r.driver.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			if c.Group.Name == "notes" {
				c.Host = lagging{c.Host}
			}
			return world.New(ctx, c)
		}
		n := r.start(followers[0].name)
		r.eventually("the replica runs", func() bool {
			s, err := n.LocalStatus("notes")
			return err == nil && s.Leader != "" && s.History == old.History
		})
		if now, err := n.WaitAfter(r.ctx(10*time.Second), "notes", seen); err != nil || now != next {
			t.Errorf("wait: %v, %v; expected %v", now, err, next)
		}
		stale := service.ReadQuery{Consistency: service.Stale, After: next}
		if a, err := n.Query(r.ctx(10*time.Second), "notes", stale); err != nil || a.Token != next {
			t.Errorf("stale read: %v, %v; expected %v", a.Token, err, next)
		}
		if a, err := queryInBatch(r, n, "notes", stale); err != nil || a.Token != next {
			t.Errorf("stale read in a batch: %v, %v; expected %v", a.Token, err, next)
		}
		enough := errors.New("enough")
		if err := n.TailFrom(r.ctx(10*time.Second), "notes", next, func(service.TailEntry) error { return enough }); !errors.Is(err, enough) {
			t.Errorf("tail: %v", err)
		}
		next.History = engine.UUID{1}
		if _, err := n.WaitAfter(r.ctx(10*time.Second), "notes", next); !errors.Is(err, engine.ErrOtherHistory) {
			t.Errorf("a history that the group does not have: %v", err)
		}
	})
}

func queryInBatch(r *rig, n *rigNode, group string, q service.ReadQuery) (a service.Answer, err error) {
	done := make(chan struct{})
	n.QueryAsync(r.ctx(10*time.Second), group, []service.ReadQuery{q}, func(_ int, got service.Answer, failure error) {
		a, err = got, failure
		close(done)
	})
	<-done
	return a, err
}

// A node that is cut off cannot know of new groups. So it must not say that a group does not exist,
// or that the history of a token has ended. A client would believe that, and ask no other node.
func TestCutOffNodeKnowsNothingOfNewGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(3)
		r.create(nodes[0], "notes", 3)
		var ended []service.Token
		for range 2 {
			ended = append(ended, r.propose(nodes[0], "notes", "x").Token)
			var archive bytes.Buffer
			_, err := nodes[0].Backup(r.ctx(10*time.Second), "notes", &archive)
			r.must(err)
			_, err = nodes[0].Restore(r.ctx(10*time.Second), "notes", &archive, service.RestoreOptions{})
			r.must(err)
			time.Sleep(time.Second) // in the bubble: every replica has been in each history
		}
		old := r.propose(nodes[0], "notes", "y").Token
		system := r.leaderOf(nodes[0], "system")
		n := nodes[slices.IndexFunc(nodes, func(n *rigNode) bool { return n.id != system })]
		if _, err := n.Query(r.ctx(10*time.Second), "notes", service.ReadQuery{Consistency: service.Stale, After: old}); err != nil {
			t.Fatal(err)
		}
		for _, other := range nodes {
			if other != n {
				n.member.Faults.Cut(other.id, streamnet.BothWays)
			}
		}
		ofNewGroup := service.ReadQuery{Consistency: service.Stale, After: service.Token{History: engine.UUID{1}, Number: 1}}
		_, read := n.Query(r.ctx(time.Minute), "notes", ofNewGroup)
		_, batched := queryInBatch(r, n, "notes", ofNewGroup)
		_, wait := n.WaitAfter(r.ctx(time.Minute), "notes", ofNewGroup.After)
		_, unknown := n.Query(r.ctx(time.Minute), "new", service.ReadQuery{})
		for i, err := range []error{read, batched, wait, unknown} {
			if !errors.Is(err, engine.ErrNoQuorum) {
				t.Errorf("request %d: %v", i, err)
			}
		}
		for _, token := range ended { // it needs nobody for those that it has seen end
			if _, err := n.Query(r.ctx(time.Minute), "notes", service.ReadQuery{Consistency: service.Stale, After: token}); !errors.Is(err, engine.ErrOtherHistory) {
				t.Errorf("after %v: %v", token, err)
			}
		}
	})
}
