package framework_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// newerNotes is a notes machine that reports version 2.
type newerNotes struct{ notes }

func (m *newerNotes) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "notes", Version: "2"}, nil
}

// offers controls which machines each node has.
type offers struct {
	mu    sync.Mutex
	lacks map[string]string // node name -> machine that it lacks
}

func (o *offers) lack(node, machine string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lacks = map[string]string{node: machine}
}

func (o *offers) tune(c *NodeConfig) {
	c.Machines = func(_, m string) (fsm.Factory, error) {
		o.mu.Lock()
		defer o.mu.Unlock()
		if o.lacks[c.Name] == m || m != "plugin:notes" && m != "plugin:notes@2" {
			return nil, fmt.Errorf("there is no machine %s", m)
		}
		return func(context.Context) (fsm.Machine, error) {
			if m == "plugin:notes@2" {
				return &newerNotes{}, nil
			}
			return &notes{}, nil
		}, nil
	}
}

// The upgrade is requested through a node without a replica. It is refused while one
// node lacks the new machine. After the upgrade, the new machine must also run on a node
// that was down and on a new replica. A node whose configuration still names the old
// version must accept the upgraded group.
func TestUpgradeReachesEveryNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		o := &offers{}
		r.tune = o.tune
		nodes := r.form(4)
		spec := service.GroupSpec{Name: "notes", Machine: "plugin:notes", Replicas: 3}
		info, err := nodes[0].CreateGroup(r.ctx(15*time.Second), spec)
		if err != nil {
			t.Fatal(err)
		}
		r.propose(nodes[0], "notes", "old")
		_, followers, others := hosts(t, r, nodes, "notes")
		runs := func(n *rigNode, version, state string) {
			t.Helper()
			r.eventually(n.name+" is "+state+" with version "+version, func() bool {
				s, err := n.LocalStatus("notes")
				return err == nil && s.Machine.Version == version && s.Machine.State == state
			})
		}
		for _, f := range followers {
			runs(f, "1", "running") // the upgrade tries the new machine only on nodes whose old machine runs
		}
		o.lack(followers[0].name, "plugin:notes@2")
		_, err = others[0].Upgrade(r.ctx(20*time.Second), "notes", "plugin:notes@2", service.UpgradeOptions{})
		if !errors.Is(err, engine.ErrInvalid) || engine.HappenedOf(err) != engine.No || !strings.Contains(err.Error(), followers[0].name) || !strings.Contains(err.Error(), "there is no machine plugin:notes@2") {
			t.Errorf("one replica lacks it: %v", err)
		}
		away := followers[1]
		r.stop(away.name)
		o.lack("", "")
		rep, err := others[0].Upgrade(r.ctx(20*time.Second), "notes", "plugin:notes@2", service.UpgradeOptions{})
		if err != nil || rep.Version != "2" || rep.Number != 1 || !slices.Equal(rep.Untried, []engine.NodeID{away.id}) {
			t.Fatalf("%+v, %v", rep, err)
		}
		if again, err := nodes[0].Upgrade(r.ctx(20*time.Second), "notes", "plugin:notes@2", service.UpgradeOptions{}); err != nil || again.Version != "2" || again.Number != 0 {
			t.Errorf("asked again: %+v, %v", again, err)
		}
		r.propose(others[0], "notes", "new")
		o.lack(away.name, "plugin:notes@2")
		back := r.start(away.name)
		runs(back, "1", "down")
		o.lack("", "")
		runs(back, "2", "running")
		if got, err := back.Ensure(r.ctx(20*time.Second), spec); err != nil || got.Machine != "plugin:notes@2" || got.FirstMachine != "plugin:notes" || got.ID != info.ID {
			t.Errorf("a configuration with the old version: %+v, %v", got, err)
		}
		if err := others[0].ChangeMembership(r.ctx(20*time.Second), "notes", service.ChangeRequest{Op: engine.AddLearner, Node: others[0].name}); err != nil {
			t.Fatal(err)
		}
		runs(others[0], "2", "running")
		if got := r.read(others[0], "notes"); got != "old new" {
			t.Errorf("%q", got)
		}
	})
}

// A trial slows the node that it runs on. A leader that gave way for that would be followed by another that does.
func TestALeaderThatItsTrialSlowsStays_extended(t *testing.T) {
	for _, slowed := range []string{"disk", "machine"} {
		t.Run(slowed, func(t *testing.T) {
			withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
				var tried, loading atomic.Bool
				disk := g.disks[g.leader.name]
				g.on(func(_ context.Context, c hookedCall) error { // all sleep in the bubble
					switch {
					case c.node != g.leader.name:
					case c.machine == "builtin:notes2" && c.method == "restore" && !tried.Swap(true):
						if slowed == "disk" {
							disk.Set(engine.DiskFault{Slow: 300 * time.Millisecond})
							defer disk.Set(engine.DiskFault{})
						}
						loading.Store(true)
						time.Sleep(15 * time.Second)
						if now := g.status(g.leader).Leader; now != g.leader.id {
							t.Errorf("at the end of the trial, the leader is %q", now)
						}
						loading.Store(false)
					case slowed == "machine" && loading.Load():
						time.Sleep(3 * time.Second)
					}
					return nil
				})
				ended := make(chan error, 1)
				go func() {
					_, err := g.upgrade(g.followers[0], "builtin:notes2")
					ended <- err
				}()
				g.eventually("the trial has begun", loading.Load)
				for loading.Load() {
					g.propose(g.followers[0], "notes", "more")
					time.Sleep(time.Second)
				}
				g.must(<-ended)
			})
		})
	}
}

func TestAnUpgradeOutlivesAStopDuringItsTrial_extended(t *testing.T) {
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
				stopped := g.followers[1]
				if role == "leader" {
					stopped = g.leader
				}
				var tried atomic.Bool
				g.on(func(ctx context.Context, c hookedCall) error {
					if c.node == stopped.name && c.machine == "builtin:notes2" && c.method == "restore" {
						tried.Store(true)
						<-ctx.Done()
					}
					return ctx.Err()
				})
				ended := make(chan error, 1)
				go func() {
					_, err := g.upgrade(g.followers[0], "builtin:notes2")
					ended <- err
				}()
				g.eventually("the trial has begun", tried.Load)
				g.stop(stopped.name)
				g.must(<-ended)
				g.eventually("the group runs the new machine", func() bool { return g.status(g.followers[0]).Machine.Machine == "builtin:notes2" })
			})
		})
	}
}
