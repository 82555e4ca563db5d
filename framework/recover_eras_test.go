package framework_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// unwritable is a machine whose snapshots cannot be written while the flag is set. No switch finishes then.
type unwritable struct {
	fsm.Machine
	flag *atomic.Bool
}

func (m unwritable) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	s, err := m.Machine.Snapshot(ctx)
	if err == nil && m.flag.Load() {
		s = failedSnapshot{s}
	}
	return s, err
}

type failedSnapshot struct{ fsm.Snapshot }

func (failedSnapshot) WriteTo(io.Writer) (int64, error) { return 0, errors.New("not now") }

func switchingWithout(t *testing.T, test func(t *testing.T, r *switchRig, noSnapshots *atomic.Bool)) {
	flag := new(atomic.Bool)
	switching(t, func() fsm.Machine { return unwritable{kv.New(), flag} }, func(t *testing.T, r *switchRig) { test(t, r, flag) })
}

func (r *switchRig) await(node, what string, reached func(service.ReplicaStatus) bool) {
	r.t.Helper()
	eventually.NoError(r.t, what, func() error {
		if s, err := r.nodes[node].Node.LocalStatus("g"); err != nil || !reached(s) {
			return fmt.Errorf("%v, %+v", err, s)
		}
		return nil
	})
}

// stopMembers stops the first three nodes, once n1 has all commands.
func (r *switchRig) stopMembers() {
	r.t.Helper()
	s, err := r.admin().GroupStatus(r.t.Context(), "g")
	r.must(err)
	for _, x := range s.Replicas {
		r.await("n1", "n1 has all commands", func(own service.ReplicaStatus) bool { return own.Number >= x.Number })
	}
	for _, name := range []string{"n1", "n2", "n3"} {
		r.Stop(r.nodes[name])
	}
}

func (r *switchRig) recoverOn(node string, dryRun bool, peers ...engine.NodeID) (string, error) {
	var out strings.Builder
	err := framework.RecoverGroup(r.t.Context(), framework.RecoverConfig{
		DataDir: filepath.Join(r.Dir, node), Group: "g", Peers: peers, AcceptLoss: true, DryRun: dryRun, Out: &out,
		Engines: map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver(), "guarded": vsrengine.Driver()},
	})
	return out.String(), err
}

// goOnWith recovers the group on the given nodes, and starts all nodes. The others have lost their replicas.
func (r *switchRig) goOnWith(want string, peers ...engine.NodeID) service.GroupStatus {
	r.t.Helper()
	groups, err := r.admin().Groups(r.t.Context())
	r.must(err)
	for i, name := range []string{"n1", "n2", "n3"} {
		if i >= len(peers) {
			r.must(os.RemoveAll(filepath.Join(r.Dir, name, "groups", groups[0].ID.String())))
			continue
		}
		for _, dryRun := range []bool{true, false} {
			if out, err := r.recoverOn(name, dryRun, peers...); err != nil || !strings.Contains(out, want) {
				r.t.Fatalf("want %q, got %v:\n%s", want, err, out)
			}
		}
	}
	for _, name := range []string{"n1", "n2", "n3"} {
		r.start(name)
	}
	for _, name := range []string{"n2", "n3"}[len(peers)-1:] {
		for _, op := range []engine.ChangeOp{engine.AddLearner, engine.Promote} {
			eventually.NoError(r.t, "a member is added", func() error {
				if s, err := r.admin().GroupStatus(r.t.Context(), "g"); err != nil || s.Incarnation == 0 {
					return fmt.Errorf("the recovery is not known: %v", err)
				}
				return r.admin().ChangeMembership(r.t.Context(), "g", service.ChangeRequest{Op: op, Node: name})
			})
		}
	}
	return r.settle()
}

func TestRecoverAfterASwitch(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		r.switchTo(service.SwitchRequest{Engine: "vsr"})
		r.add()
		r.settle()
		r.stopMembers()
		if s := r.goOnWith("in era 1 (vsr)", "n1", "n2"); s.Engine != "vsr" {
			t.Errorf("the group runs on %s", s.Engine)
		}
	})
}

func TestRecoverDropsASwitchWithoutSeal(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		stopped := make(chan struct{})
		hang := func(node string) error {
			if node == "n3" {
				<-stopped
			}
			return nil
		}
		r.onStart.Store(&hang)
		_, err := r.ask(service.SwitchRequest{Engine: "guarded"})
		r.must(err)
		r.await("n1", "n1 has started the new engine", func(s service.ReplicaStatus) bool { return s.Era.Next != 0 })
		r.Stop(r.nodes["n1"])
		r.Stop(r.nodes["n2"])
		close(stopped)
		r.Stop(r.nodes["n3"])
		if _, err := r.recoverOn("n1", false, "n1", "n2"); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("with two survivors: %v", err)
		}
		if s := r.goOnWith("the switch to guarded is dropped", "n1"); s.Engine != "raft" || s.CalledOff == "" {
			t.Errorf("the group runs on %s; called off: %q", s.Engine, s.CalledOff)
		}
	})
}

func TestRecoverFinishesASealedSwitch_extended(t *testing.T) {
	for name, c := range map[string]struct {
		steps []service.SwitchRequest
		lost  int64
	}{
		"raft to vsr":    {steps: []service.SwitchRequest{{Engine: "vsr"}}},
		"vsr to raft":    {steps: []service.SwitchRequest{{Engine: "vsr"}, {Engine: "raft"}}},
		"disk to memory": {steps: []service.SwitchRequest{{Engine: "vsr", Durability: "memory"}}, lost: 1},
	} {
		t.Run(name, func(t *testing.T) {
			switchingWithout(t, func(t *testing.T, r *switchRig, noSnapshots *atomic.Bool) {
				last := c.steps[len(c.steps)-1]
				for _, q := range c.steps[:len(c.steps)-1] {
					r.switchTo(q)
					r.add()
					r.settle()
				}
				_, err := r.ask(last)
				r.must(err)
				noSnapshots.Store(true)
				r.await("n1", "n1 has seen the seal", func(s service.ReplicaStatus) bool { return s.Era.Number == len(c.steps) })
				r.add()
				r.stopMembers()
				noSnapshots.Store(false)
				r.added.Add(-c.lost)
				if s := r.goOnWith("has happened at position", "n1"); s.Engine != last.Engine || s.Era.Number != len(c.steps) {
					t.Errorf("the group runs on %s in era %d", s.Engine, s.Era.Number)
				}
			})
		})
	}
}

func TestRecoverNeedsAStateAfterASwitch(t *testing.T) {
	switchingWithout(t, func(t *testing.T, r *switchRig, noSnapshots *atomic.Bool) {
		r.switchTo(service.SwitchRequest{Engine: "vsr"})
		r.settle()
		r.switchTo(service.SwitchRequest{Engine: "raft"})
		r.settle()
		noSnapshots.Store(true)
		r.must(r.admin().ChangeMembership(t.Context(), "g", service.ChangeRequest{Op: engine.AddLearner, Node: "n4"}))
		r.await("n4", "n4 has the log", func(s service.ReplicaStatus) bool { return s.Commit >= s.First && s.Leader != "" })
		r.Stop(r.nodes["n4"])
		if _, err := r.recoverOn("n4", false, "n4"); err == nil || !strings.Contains(err.Error(), "no state to go on from") {
			t.Errorf("alone: %v", err)
		}
		if out, err := r.recoverOn("n4", true, "n1", "n4"); err != nil || !strings.Contains(out, "no state") {
			t.Errorf("with another survivor: %v\n%s", err, out)
		}
	})
}
