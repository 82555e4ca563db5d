package framework_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/node/eras"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/vsrengine"
)

// stall begins a switch to vsr, and returns when all replicas have seen the seal. It cannot finish without snapshots.
func (r *switchRig) stall(noSnapshots *atomic.Bool) {
	r.t.Helper()
	_, err := r.ask(service.SwitchRequest{Engine: "vsr"})
	r.must(err)
	noSnapshots.Store(true) // any earlier, and the switch would be refused
	for _, name := range []string{"n1", "n2", "n3"} {
		r.await(name, "the replica has seen the seal", func(s service.ReplicaStatus) bool { return s.Era.Number == 1 })
	}
}

func TestNoSwitchBeginsIfTheFirstSnapshotFails(t *testing.T) {
	switchingWithout(t, func(t *testing.T, r *switchRig, noSnapshots *atomic.Bool) {
		noSnapshots.Store(true)
		if _, err := r.ask(service.SwitchRequest{Engine: "vsr"}); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), "cannot write its state") {
			t.Error(err)
		}
	})
}

func TestConfigurationMayNameEarlierSettings(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		ensure := func(spec service.GroupSpec) error {
			spec.Name = "g"
			_, err := r.admin().Ensure(t.Context(), spec)
			return err
		}
		if err := ensure(service.GroupSpec{Engine: "vsr"}); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), "'diarchy group engine g vsr'") {
			t.Errorf("before any switch: %v", err)
		}
		// The node misses the switch, and starts with an old catalogue and a new configuration.
		r.Stop(r.nodes["n4"])
		_, err := r.nodes["n1"].Node.SwitchEngine(t.Context(), "g", service.SwitchRequest{Engine: "vsr", Durability: "memory", Wait: true})
		r.must(err)
		r.start("n4")
		for _, spec := range []service.GroupSpec{{Engine: "vsr", Durability: "memory"}, {Engine: "raft", Options: map[string]string{"packed": "true"}}, {Engine: "retired"}} {
			if err := ensure(spec); err != nil {
				t.Errorf("%+v: %v", spec, err)
			}
		}
		if err := ensure(service.GroupSpec{Engine: "raft", Replicas: 1}); err == nil || !strings.Contains(err.Error(), "replicas is 3") {
			t.Errorf("another difference: %v", err)
		}
	})
}

func TestBackupOfASwitchedGroupIsOrdinary(t *testing.T) {
	switchingWithout(t, func(t *testing.T, r *switchRig, noSnapshots *atomic.Bool) {
		r.switchTo(service.SwitchRequest{Engine: "vsr"})
		r.settle()
		var data, system bytes.Buffer
		_, err := r.admin().Backup(t.Context(), "g", &data)
		r.must(err)
		noSnapshots.Store(true)
		_, err = r.ask(service.SwitchRequest{Engine: "raft"})
		r.must(err)
		_, err = r.admin().Backup(t.Context(), service.SystemGroup, &system)
		r.must(errors.Join(err, r.admin().DestroyGroup(t.Context(), "g", "g")))
		noSnapshots.Store(false)
		_, err = r.admin().Restore(t.Context(), service.SystemGroup, &system, service.RestoreOptions{})
		r.must(err)
		eventually.NoError(t, "the data is restored", func() error {
			_, err := r.admin().Restore(t.Context(), "g", bytes.NewReader(data.Bytes()), service.RestoreOptions{})
			return err
		})
		if s := r.settle(); s.Engine != "vsr" || s.Eras != (service.Eras{}) {
			t.Errorf("the restored group runs on %s, with %+v", s.Engine, s.Eras)
		}
	})
}

func TestDrainWaitsForASwitch_extended(t *testing.T) {
	switchingWithout(t, func(t *testing.T, r *switchRig, noSnapshots *atomic.Bool) {
		r.stall(noSnapshots)
		drain := func(d time.Duration) (service.DrainReport, error) {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			defer cancel()
			return r.admin().DrainNode(ctx, service.DrainRequest{Node: "n3"})
		}
		if _, err := drain(2 * time.Second); err == nil || !strings.Contains(err.Error(), "has to finish its switch to vsr first") {
			t.Errorf("during the switch: %v", err)
		}
		for _, q := range []service.Question{service.ForClients, service.ForRestart, service.ForAll} {
			if why := r.nodes["n1"].Node.Unready(t.Context(), q); len(why) > 0 {
				t.Errorf("not ready for %q: %q", q, why)
			}
		}
		time.Sleep(time.Minute)
		if s, err := r.admin().GroupStatus(t.Context(), "g"); err != nil || !strings.Contains(fmt.Sprint(s.Problems), "n2 has no snapshot on the new engine") {
			t.Errorf("after a minute: %q, %v", s.Problems, err)
		}
		noSnapshots.Store(false)
		if rep, err := drain(10 * time.Minute); err != nil || rep.Group != "g" { // failed snapshots are tried again seldom
			t.Errorf("afterwards: %+v, %v", rep, err)
		}
	})
}

func TestReplicaSaysThatItWaitsForAState(t *testing.T) {
	switchingWithout(t, func(t *testing.T, r *switchRig, noSnapshots *atomic.Bool) {
		for _, to := range []string{"vsr", "raft"} {
			r.switchTo(service.SwitchRequest{Engine: to})
			r.settle()
		}
		noSnapshots.Store(true)
		r.must(r.admin().ChangeMembership(t.Context(), "g", service.ChangeRequest{Op: engine.AddLearner, Node: "n4"}))
		r.await("n4", "it says so", func(s service.ReplicaStatus) bool {
			return strings.Contains(s.Machine.Err, "waits for another replica's")
		})
	})
}

// A replica in memory starts again in the old era, and the leader's state is already of the new one.
func TestReplicaWithoutAStateFollowsIntoTheNextEra_extended(t *testing.T) {
	switchingWithout(t, func(t *testing.T, r *switchRig, noSnapshots *atomic.Bool) {
		r.switchTo(service.SwitchRequest{Engine: "vsr", Durability: "memory"})
		away := "n3"
		if r.settle().Leader == r.nodes[away].Info.ID {
			away = "n2"
		}
		noSnapshots.Store(true)
		_, err := r.ask(service.SwitchRequest{Engine: "guarded"})
		r.must(err)
		r.await(away, "the replica has seen the seal", func(s service.ReplicaStatus) bool { return s.Era.Number == 2 })
		r.add()
		r.Stop(r.nodes[away])
		r.start(away)
		r.await(away, "it lacks a state", func(s service.ReplicaStatus) bool {
			return strings.Contains(s.Machine.Err, "waits for another replica's")
		})
		noSnapshots.Store(false)
		r.settle()
	})
}

func TestOfflineToolsFindBothEras(t *testing.T) {
	switchingWithout(t, func(t *testing.T, r *switchRig, noSnapshots *atomic.Bool) {
		r.stall(noSnapshots)
		r.add()
		r.stopMembers()
		all, err := framework.LocalReplicas(filepath.Join(r.Dir, "n1"))
		r.must(err)
		var old, next strings.Builder
		for _, x := range all {
			if x.Group.Name == "g" {
				r.must(errors.Join(raftengine.Inspect(storage.OS, x.EngineDir, &old, eras.Describe), vsrengine.Inspect(storage.OS, x.NextEngineDir, &next, eras.Describe)))
			}
		}
		if !strings.Contains(old.String(), "seal: ") || !strings.Contains(next.String(), "begin: ") || strings.Contains(next.String(), "seal: ") {
			t.Errorf("the old era:\n%s\nthe next:\n%s", &old, &next)
		}
	})
}

// The system group is recovered from a copy that is older than the group.
func TestCatalogueLearnsOfASwitchedGroupAgain(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		names, old := []string{"n1", "n2", "n3", "n4"}, t.TempDir()
		restart := func(meanwhile func()) {
			for _, name := range names {
				r.Stop(r.nodes[name])
			}
			meanwhile()
			for _, name := range names {
				r.start(name)
			}
		}
		system, err := r.admin().GroupStatus(t.Context(), service.SystemGroup)
		r.must(errors.Join(err, r.admin().DestroyGroup(t.Context(), "g", "g")))
		time.Sleep(5 * time.Second)
		survivor := system.Replicas[0].Name
		dir := filepath.Join(r.Dir, survivor, "groups", system.ID.String())
		restart(func() { r.must(os.CopyFS(old, os.DirFS(dir))) })
		eventually.NoError(t, "the group is created", func() error {
			_, err := r.admin().CreateGroup(t.Context(), service.GroupSpec{Name: "g", Engine: "raft", Nodes: []engine.NodeID{"n1", "n2", "n3"}})
			return err
		})
		eventually.NoError(t, "the group has switched", func() error {
			_, err := r.ask(service.SwitchRequest{Engine: "vsr", Wait: true})
			return err
		})
		_, err = r.admin().Propose(t.Context(), "g", service.Command{Data: kv.Add("n", 1)})
		r.must(err)
		r.settle()
		restart(func() {
			for _, name := range names {
				r.must(os.RemoveAll(filepath.Join(r.Dir, name, "groups", system.ID.String())))
			}
			r.must(os.CopyFS(dir, os.DirFS(old)))
			r.must(framework.RecoverGroup(t.Context(), framework.RecoverConfig{
				DataDir: filepath.Join(r.Dir, survivor), Group: service.SystemGroup, Peers: []engine.NodeID{engine.NodeID(survivor)}, AcceptLoss: true,
				Engines: map[string]engine.Driver{"vsr": vsrengine.Driver()},
			}))
		})
		eventually.NoError(t, "the catalogue has the group in its era", func() error {
			system, _ := r.admin().GroupStatus(t.Context(), service.SystemGroup)
			if s, err := r.admin().GroupStatus(t.Context(), "g"); err != nil || system.Incarnation == 0 || s.Era.Number != 1 || s.Engine != "vsr" {
				return fmt.Errorf("%v, %+v", err, s.GroupInfo)
			}
			return nil
		})
		r.settle()
	})
}
