package framework_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// recreated is a cluster whose group "orders" was destroyed after one command, and created again.
type recreated struct {
	*rig
	nodes  []*rigNode
	backup bytes.Buffer // of the destroyed group
}

func withRecreated(t *testing.T, test func(*testing.T, *recreated)) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := &recreated{rig: newRig(t, driver)}
				c.tune = offerVersionedNotes
				c.nodes = c.form(3)
				c.create()
				if n := c.next("old"); n != 1 {
					t.Fatalf("a group with a new name begins at %d", n)
				}
				_, err := c.nodes[0].Backup(c.ctx(time.Minute), "orders", &c.backup)
				c.must(err)
				c.createAgain()
				test(t, c)
			})
		})
	}
}

func (c *recreated) create() {
	_, err := c.nodes[0].CreateGroup(c.ctx(time.Minute), service.GroupSpec{Name: "orders", Machine: "plugin:notes@2", Replicas: 3})
	c.must(err)
	c.await("run", func(s service.ReplicaStatus) bool {
		return s.Machine.State == "running" && s.Number == 0 && s.Leader != ""
	})
}

func (c *recreated) createAgain() {
	c.must(c.nodes[0].DestroyGroup(c.ctx(time.Minute), "orders", "orders"))
	c.create()
}

func (c *recreated) next(command string) uint64 {
	r, err := c.nodes[0].Propose(c.ctx(time.Minute), "orders", service.Command{Data: []byte(command)})
	c.must(err)
	return r.Token.Number
}

func (c *recreated) await(what string, holds func(service.ReplicaStatus) bool) {
	c.eventually("all replicas "+what, func() bool {
		return !slices.ContainsFunc(c.nodes, func(n *rigNode) bool {
			s, err := n.LocalStatus("orders")
			return err != nil || !holds(s)
		})
	})
}

func TestNumbersRiseInARecreatedGroup(t *testing.T) {
	withRecreated(t, func(t *testing.T, c *recreated) {
		ctx, heard, errHeard := c.ctx(time.Minute), make(chan uint64, 1), errors.New("heard")
		go func() {
			defer close(heard)
			_ = c.nodes[1].TailFrom(ctx, "orders", service.Token{}, func(e service.TailEntry) error { heard <- e.Number; return errHeard })
		}()
		synctest.Wait()
		first, second := c.next("a"), c.next("b")
		if tailed := <-heard; first <= 1 || second != first+1 || tailed != first {
			t.Fatalf("the numbers are %d and %d, and a waiting tail begins with %d", first, second, tailed)
		}
		c.await("have the same numbers", func(s service.ReplicaStatus) bool { return s.Number == second && s.RecoveredAfter == nil })
		c.createAgain()
		if third := c.next("c"); third <= second {
			t.Errorf("%d follows %d", third, second)
		}
	})
}

func TestRecreatedGroupIsEmptyForARestore(t *testing.T) {
	withRecreated(t, func(t *testing.T, c *recreated) {
		_, err := c.nodes[0].Restore(c.ctx(time.Minute), "orders", &c.backup, service.RestoreOptions{OnlyEmpty: true})
		if err != nil || c.read(c.nodes[0], "orders") != "old" {
			t.Fatal(err)
		}
	})
}

func TestRecreatedGroupIsPlayedToItsFirstCommand(t *testing.T) {
	withRecreated(t, func(t *testing.T, c *recreated) {
		n, ctx, first := c.nodes[0], c.ctx(time.Minute), c.next("a")
		c.next("b")
		var export, backup bytes.Buffer
		_, err := n.Export(ctx, "orders", &export)
		c.must(err)
		c.must(n.Play(ctx, "orders", &export, service.Until{Number: &first}, &backup))
		_, err = n.Restore(ctx, "orders", &backup, service.RestoreOptions{})
		if c.must(err); c.read(n, "orders") != "a" {
			t.Errorf("it has %q", c.read(n, "orders"))
		}
	})
}

func TestFirstCommandHaltsARecreatedGroup(t *testing.T) {
	withRecreated(t, func(t *testing.T, c *recreated) {
		n := c.nodes[0]
		_, _ = n.Propose(c.ctx(15*time.Second), "orders", service.Command{Data: []byte("deadly")})
		c.await("halt", func(s service.ReplicaStatus) bool { return s.Machine.State == "halted" })
		s, err := n.LocalStatus("orders")
		c.must(err)
		at := s.Machine.Halted.Number
		err = n.Resolve(c.ctx(time.Minute), "orders", service.Resolution{At: at, Upgrade: "plugin:again@2"})
		if !errors.Is(err, engine.ErrInvalid) || !strings.Contains(err.Error(), "as well") {
			t.Fatalf("a build with the same bug: %v", err)
		}
		c.must(n.Resolve(c.ctx(time.Minute), "orders", service.Resolution{At: at, Skip: true}))
		if next := c.next("a"); at <= 1 || next != at+1 {
			t.Errorf("%d follows the skipped command %d", next, at)
		}
	})
}
