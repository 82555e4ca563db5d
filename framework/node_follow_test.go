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

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
)

// The group has a quorum all the time, so the tail must not say no_quorum.
func TestTailOutlivesARollingRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, outsider, leader, followers := formWithOutsider(t, nil)
		ctx, cancel := context.WithCancel(r.ctx(time.Minute))
		defer cancel()
		heard, ended := make(chan string, 10), make(chan error, 1)
		go func() {
			ended <- outsider.Tail(ctx, "notes", 3, func(e TailEntry) error { heard <- string(e.Data); return nil })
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

func (lagging) Announce([]Entry, Position) {}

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
		_, err = leader.RestoreBackup(r.ctx(10*time.Second), "notes", &archive)
		r.must(err)
		seen := r.propose(leader, "notes", "y").Token
		next := r.propose(leader, "notes", "z").Token

		r.driver.New = func(ctx context.Context, c EngineConfig) (Engine, error) {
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
		enough := errors.New("enough")
		if err := n.TailFrom(r.ctx(10*time.Second), "notes", next, func(TailEntry) error { return enough }); !errors.Is(err, enough) {
			t.Errorf("tail: %v", err)
		}
		next.History = UUID{1}
		if _, err := n.WaitAfter(r.ctx(10*time.Second), "notes", next); !errors.Is(err, engine.ErrOtherHistory) {
			t.Errorf("a history that the group does not have: %v", err)
		}
	})
}
