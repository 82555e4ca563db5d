package framework_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// crashingNotes is a notes machine that crashes on one command.
type crashingNotes struct{ notes }

func (m *crashingNotes) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	for _, e := range b.Entries {
		if string(e.Data) == "deadly" {
			return errors.New("this command crashes the machine")
		}
	}
	return m.notes.Apply(ctx, b, results)
}

// withCrashingNotes starts three nodes, whose group "orders" crashes on the command "deadly".
func withCrashingNotes(t *testing.T) (*rig, []*rigNode) {
	r := newRig(t, newSharedWorld().driver())
	r.tune = func(c *NodeConfig) {
		c.Machines = func(string, string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) { return &crashingNotes{}, nil }, nil
		}
	}
	nodes := r.form(3)
	r.create(nodes[0], "orders", 3)
	return r, nodes
}

// The status of a halted group says what to do, and every node accepts the operator's
// decision.
func TestHaltedGroupIsResolvedThroughAnyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, nodes := withCrashingNotes(t)
		r.propose(nodes[0], "orders", "before")
		_, _ = nodes[1].Propose(r.ctx(15*time.Second), "orders", service.Command{Data: []byte("deadly")})
		advice := "diarchy group resolve orders --at 2 --skip"
		r.eventually("the group's status says what to do", func() bool {
			gs, err := nodes[2].GroupStatus(r.ctx(15*time.Second), "orders")
			return err == nil && slices.ContainsFunc(gs.Problems, func(p string) bool { return strings.Contains(p, advice) })
		})
		for _, n := range nodes {
			if _, err := n.Propose(r.ctx(15*time.Second), "orders", service.Command{Data: []byte("more")}); !errors.Is(err, engine.ErrHalted) || engine.HappenedOf(err) != engine.No {
				t.Errorf("%s: %v", n.name, err)
			}
			if err := n.Resolve(r.ctx(15*time.Second), "orders", service.Resolution{At: 1, Skip: true}); !errors.Is(err, engine.ErrConflict) {
				t.Errorf("%s: another command: %v", n.name, err)
			}
		}
		i := slices.IndexFunc(nodes, func(n *rigNode) bool { s, _ := n.LocalStatus("orders"); return s.Role != "leader" })
		if err := nodes[i].Resolve(r.ctx(15*time.Second), "orders", service.Resolution{At: 2, Skip: true}); err != nil {
			t.Fatal(err)
		}
		r.propose(nodes[0], "orders", "after")
		if got := r.read(nodes[1], "orders"); got != "before after" {
			t.Errorf("the group has %q", got)
		}
	})
}

// A new version of the machine executes the command that crashed the old version.
// Every reachable node tries the new version before the group decides on it. After the
// decision, the catalogue has the new version.
func TestHaltedGroupIsUpgradedThroughAnyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		o := &offers{}
		r.tune = func(c *NodeConfig) {
			o.tune(c)
			offered := c.Machines
			c.Machines = func(engine, m string) (fsm.Factory, error) {
				f, err := offered(engine, m)
				if err == nil && m == "plugin:notes" {
					f = func(context.Context) (fsm.Machine, error) { return &crashingNotes{}, nil }
				}
				return f, err
			}
		}
		nodes := r.form(3)
		spec := service.GroupSpec{Name: "orders", Machine: "plugin:notes", Replicas: 3}
		if _, err := nodes[0].CreateGroup(r.ctx(15*time.Second), spec); err != nil {
			t.Fatal(err)
		}
		r.propose(nodes[0], "orders", "before")
		_, _ = nodes[1].Propose(r.ctx(15*time.Second), "orders", service.Command{Data: []byte("deadly")})
		all := func(state string) {
			t.Helper()
			r.eventually("all machines are "+state, func() bool {
				return !slices.ContainsFunc(nodes, func(n *rigNode) bool {
					s, err := n.LocalStatus("orders")
					return err != nil || s.Machine.State != state
				})
			})
		}
		all("halted")
		_, followers, _ := hosts(t, r, nodes, "orders")
		o.lack(followers[0].name, "plugin:notes@2")
		for machine, says := range map[string]string{
			"plugin:notes":   "dies on command 2 as well",
			"plugin:notes@2": followers[0].name + " rejected the new version",
			"plugin:notes@3": "there is no machine plugin:notes@3",
		} {
			err := followers[1].Resolve(r.ctx(20*time.Second), "orders", service.Resolution{At: 2, Upgrade: machine})
			if !errors.Is(err, engine.ErrInvalid) || engine.HappenedOf(err) != engine.No || !strings.Contains(fmt.Sprint(err), says) {
				t.Errorf("%s: %v", machine, err)
			}
		}
		all("halted")
		o.lack("", "")
		if err := followers[1].Resolve(r.ctx(20*time.Second), "orders", service.Resolution{At: 2, Upgrade: "plugin:notes@2"}); err != nil {
			t.Fatal(err)
		}
		all("running")
		r.propose(nodes[0], "orders", "after")
		if got := r.read(nodes[1], "orders"); got != "before deadly after" {
			t.Errorf("the group has %q", got)
		}
		r.eventually("the catalogue has the new version", func() bool {
			got, err := nodes[2].Ensure(r.ctx(20*time.Second), spec)
			return err == nil && got.Machine == "plugin:notes@2"
		})
	})
}

// The node that has stopped was heard a moment ago, and that must not count.
func TestSkipWithoutAMemberNeedsConsentThroughAnyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, nodes := withCrashingNotes(t)
		_, _ = nodes[1].Propose(r.ctx(15*time.Second), "orders", service.Command{Data: []byte("deadly")})
		r.eventually("all are halted", func() bool {
			return !slices.ContainsFunc(nodes, func(n *rigNode) bool { s, _ := n.LocalStatus("orders"); return s.Machine.State != "halted" })
		})
		followers := slices.DeleteFunc(nodes, func(n *rigNode) bool { s, _ := n.LocalStatus("orders"); return s.Role == "leader" })
		r.stop(followers[0].name)
		err := followers[1].Resolve(r.ctx(time.Minute), "orders", service.Resolution{At: 1, Skip: true})
		if !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), "node "+followers[0].name+" does not answer") {
			t.Fatal(err)
		}
		r.must(followers[1].Resolve(r.ctx(time.Minute), "orders", service.Resolution{At: 1, Skip: true, AcceptLoss: true}))
		r.propose(followers[1], "orders", "after")
	})
}
