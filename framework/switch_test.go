package framework_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// switchRig has four nodes in virtual time. The group "g" begins on raft, on the first three.
type switchRig struct {
	*noderig.Cluster
	t       *testing.T
	nodes   map[string]*inprocess.Member
	machine func() fsm.Machine
	onStart atomic.Pointer[func(node string) error] // is asked before a node starts the engine "guarded", which is vsr
	around  atomic.Pointer[startEngine]             // replaces the start of every engine, if set
	added   atomic.Int64                            // how often the counter was increased
	group   *client.Group
}

type startEngine func(ctx context.Context, node, name string, d engine.Driver, c engine.Config) (engine.Engine, error)

func switching(t *testing.T, machine func() fsm.Machine, test func(*testing.T, *switchRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &switchRig{Cluster: noderig.New(t), t: t, nodes: map[string]*inprocess.Member{}, machine: machine}
		var addrs []string
		var ids []engine.NodeID
		for _, name := range []string{"n1", "n2", "n3", "n4"} {
			r.start(name)
			addrs, ids = append(addrs, r.nodes[name].Info.ClientAddr), append(ids, r.nodes[name].Info.ID)
		}
		r.Form()
		eventually.NoError(t, "the group is created", func() error {
			_, err := r.admin().CreateGroup(t.Context(), service.GroupSpec{Name: "g", Engine: "raft", Nodes: ids[:3]})
			return err
		})
		c, err := client.New(client.Config{Addresses: addrs, Dial: r.Dial})
		r.must(err)
		t.Cleanup(func() { _ = c.Close() })
		r.group = c.Group("g")
		r.add()
		r.settle()
		test(t, r)
	})
}

func plainKV() fsm.Machine { return kv.New() }

func (r *switchRig) start(name string) {
	vsr := vsrengine.Driver()
	guarded := vsr
	guarded.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		if ask := r.onStart.Load(); ask != nil {
			if err := (*ask)(name); err != nil {
				return nil, err
			}
		}
		return vsr.New(ctx, c)
	}
	engines := map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsr, "guarded": guarded}
	for engineName, d := range engines {
		hooked := d
		hooked.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			if start := r.around.Load(); start != nil {
				return (*start)(ctx, name, engineName, d, c)
			}
			return d.New(ctx, c)
		}
		engines[engineName] = hooked
	}
	r.nodes[name] = r.Serve(framework.NodeConfig{
		Name: name, Engines: engines, SystemEngine: "vsr",
		Machines: func(string, string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) { return r.machine(), nil }, nil
		},
	}, server.Config{Version: "test"})
}

func (r *switchRig) admin() *framework.Node { return r.nodes["n4"].Node }

func (r *switchRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *switchRig) ask(q service.SwitchRequest) (service.SwitchReport, error) {
	ctx, cancel := context.WithTimeout(r.t.Context(), 2*time.Minute)
	defer cancel()
	return r.admin().SwitchEngine(ctx, "g", q)
}

func (r *switchRig) switchTo(q service.SwitchRequest) {
	r.t.Helper()
	q.Wait = true
	_, err := r.ask(q)
	r.must(err)
}

func (r *switchRig) add() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if _, err := r.group.Propose(ctx, kv.Add("n", 1)); err != nil {
		r.t.Error(err)
	}
	r.added.Add(1)
}

func (r *switchRig) count() (n int64) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	a, err := r.group.Query(ctx, kv.GetQuery("n"), client.ReadOptions{})
	if err != nil {
		r.t.Error(err)
	}
	item, _, _ := kv.DecodeItem(a.Value)
	_, _ = fmt.Sscan(string(item.Value), &n)
	return n
}

// load writes and reads until the result is called, which returns the longest time that a write has taken.
func (r *switchRig) load() (stop func() time.Duration) {
	var over atomic.Bool
	var longest [4]time.Duration
	var all sync.WaitGroup
	for i := range longest {
		all.Go(func() {
			for !over.Load() && !r.t.Failed() {
				began := time.Now()
				r.add()
				longest[i] = max(longest[i], time.Since(began))
				if least := r.added.Load(); i == 0 && r.count() < least {
					r.t.Errorf(mark.Unsafe+"a read lacks some of %d acknowledged commands", least)
				}
			}
		})
	}
	return func() time.Duration {
		over.Store(true)
		all.Wait()
		return max(longest[0], longest[1], longest[2], longest[3])
	}
}

// settle waits until every replica has the right count, and only the group's present era.
func (r *switchRig) settle() (s service.GroupStatus) {
	r.t.Helper()
	eventually.NoError(r.t, "the group has settled", func() (err error) {
		if s, err = r.admin().GroupStatus(r.t.Context(), "g"); err != nil || len(s.Problems) > 0 || s.Switch != nil {
			return fmt.Errorf("%v, %v, %+v", err, s.Problems, s.Switch)
		}
		for _, x := range s.Replicas {
			a, err := r.nodes[x.Name].Node.Query(r.t.Context(), "g", service.ReadQuery{Data: kv.GetQuery("n"), Consistency: service.Stale})
			item, _, _ := kv.DecodeItem(a.Value)
			dirs, _ := filepath.Glob(filepath.Join(r.Dir, x.Name, "groups", s.ID.String(), "*", "engine*"))
			if string(item.Value) != fmt.Sprint(r.added.Load()) || x.Era.ID != s.Era.ID || len(dirs) != 1 {
				return fmt.Errorf("%s has counted %q of %d (%v), in era %+v, with %v", x.Name, item.Value, r.added.Load(), err, x.Era, dirs)
			}
		}
		return nil
	})
	return s
}

func TestGroupSwitchesWhileClientsWrite_extended(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		before := r.settle()
		for i, q := range []service.SwitchRequest{
			{Engine: "vsr"}, {Durability: "memory"}, {Durability: "disk", Options: map[string]string{"pipeline": "4"}}, {Engine: "raft"},
		} {
			stop := r.load()
			r.switchTo(q)
			// In virtual time a write takes two round trips of 2 ms: the client's, and the quorum's.
			if longest := stop(); longest > 12*time.Millisecond {
				t.Errorf("%+v: a write has taken %s", q, longest)
			}
			s := r.settle()
			if s.Era.Number != i+1 || s.Leader != before.Leader || s.Term <= before.Term || s.Membership.ID <= before.Membership.ID || !maps.Equal(s.Options, q.Options) {
				t.Errorf("%+v: era %d, leader %s, term %d, options %v; before it %s, %d", q, s.Era.Number, s.Leader, s.Term, s.Options, before.Leader, before.Term)
			}
			before = s
		}
		for _, name := range []string{"n1", "n2", "n3"} {
			r.Stop(r.nodes[name])
		}
		for _, name := range []string{"n1", "n2", "n3"} {
			r.start(name)
		}
		r.settle()
	})
}

// The new engine has its whole log, so it sends a new replica no snapshot.
func TestReplicaJoinsAfterASwitch(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		for _, step := range [][3]string{{"vsr", "n3", "n4"}, {"raft", "n4", "n3"}} {
			r.switchTo(service.SwitchRequest{Engine: step[0]})
			r.add()
			began := time.Now()
			r.must(r.admin().Replace(t.Context(), "g", step[1], step[2], false))
			if took := time.Since(began); took >= 5*time.Second { // of virtual time
				t.Errorf("the move took %s: the leader has waited for a state machine that cannot start yet", took)
			}
			r.settle()
		}
	})
}

func TestReplicaMissesTheSeal_extended(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		for _, to := range []string{"vsr", "raft"} {
			s, away := r.settle(), "n3"
			if s.Leader == r.nodes[away].Info.ID {
				away = "n2"
			}
			_, err := r.ask(service.SwitchRequest{Engine: to})
			r.must(err)
			for s.Switch == nil || !s.Switch.Decided {
				time.Sleep(time.Millisecond)
				groups, _ := r.admin().Groups(t.Context())
				s.GroupInfo = groups[0]
			}
			heal := r.Cut([]string{away}, []string{"n1", "n2", "n3", "n4", "client"})
			stop := r.load()
			r.switchTo(service.SwitchRequest{Engine: to})
			stop()
			if status, _ := r.nodes[away].Node.LocalStatus("g"); status.Era.ID == s.Switch.To.ID {
				t.Fatal("the replica has seen the seal")
			}
			heal()
			r.settle()
		}
	})
}

func TestSwitchIsCalledOff_extended(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		refuse := func(node string) error {
			if node == "n2" {
				return errors.New("not here")
			}
			return nil
		}
		r.onStart.Store(&refuse)
		if _, err := r.ask(service.SwitchRequest{Engine: "guarded", Wait: true}); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), "n2 cannot start the new engine: not here") {
			t.Errorf("an engine that does not start: %v", err)
		}
		r.settle()
		release := make(chan struct{})
		var hanging sync.WaitGroup
		hanging.Add(3)
		hang := func(string) error { hanging.Done(); <-release; return nil }
		r.onStart.Store(&hang)
		_, err := r.ask(service.SwitchRequest{Engine: "guarded"})
		r.must(err)
		if err := r.admin().ChangeMembership(t.Context(), "g", service.ChangeRequest{Op: engine.AddLearner, Node: "n4"}); !errors.Is(err, engine.ErrChangeInProgress) {
			t.Errorf("a new member during a switch: %v", err)
		}
		hanging.Wait()
		r.onStart.Store(nil)
		for _, name := range []string{"n1", "n2", "n3"} {
			if err := r.admin().ChangeMembership(t.Context(), "g", service.ChangeRequest{Op: engine.Demote, Node: name}); !errors.Is(err, engine.ErrChangeInProgress) {
				t.Errorf("%s is demoted while the new engine does not run yet: %v", name, err)
			}
		}
		_, err = r.ask(service.SwitchRequest{Cancel: true})
		r.must(err)
		close(release)
		if r.add(); r.settle().Engine != "raft" {
			t.Error("the group has switched")
		}
		r.switchTo(service.SwitchRequest{Engine: "guarded"})
		r.settle()
	})
}

type withoutSnapshots struct{ fsm.Machine }

func (withoutSnapshots) Snapshot(context.Context) (fsm.Snapshot, error) {
	return nil, fsm.ErrUnsupported
}

func TestDryRunNamesTheObstacles(t *testing.T) {
	switching(t, func() fsm.Machine { return withoutSnapshots{kv.New()} }, func(t *testing.T, r *switchRig) {
		expect := func(want string) {
			t.Helper()
			rep, err := r.ask(service.SwitchRequest{Engine: "vsr", DryRun: true})
			if err != nil || !strings.Contains(strings.Join(rep.Obstacles, "\n"), want) {
				t.Errorf("want %q, got %q, %v", want, rep.Obstacles, err)
			}
			if _, err := r.ask(service.SwitchRequest{Engine: "vsr"}); !errors.Is(err, engine.ErrConflict) {
				t.Errorf("the switch itself: %v", err)
			}
		}
		expect("its machine has no snapshots")
		r.Stop(r.nodes["n3"])
		expect("the replica on n3 does not run")
		for _, q := range []service.SwitchRequest{{Engine: "paxos"}, {Durability: "memory"}, {Options: map[string]string{"speed": "high"}}, {Cancel: true, Engine: "vsr"}} {
			if _, err := r.ask(q); err == nil || engine.HappenedOf(err) != engine.No {
				t.Errorf("%+v: %v", q, err)
			}
		}
	})
}

func TestASwitchRightAfterTheCreationIsToldToWait(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		for name, n := range r.nodes {
			_, err := n.Node.CreateGroup(t.Context(), service.GroupSpec{Name: name, Engine: "raft", Replicas: 3})
			r.must(err)
			rep, err := n.Node.SwitchEngine(t.Context(), name, service.SwitchRequest{Engine: "vsr", DryRun: true})
			if err != nil || strings.Contains(strings.Join(rep.Obstacles, "\n"), "replace it") {
				t.Errorf("through %s: %q, %v", name, rep.Obstacles, err)
			}
		}
	})
}

func TestReplicaThatLostItsEraDoesNotVote(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		r.switchTo(service.SwitchRequest{Engine: "vsr"})
		s := r.settle()
		r.Stop(r.nodes["n3"])
		dirs, _ := filepath.Glob(filepath.Join(r.Dir, "n3", "groups", s.ID.String(), "*", "engine*"))
		r.must(os.RemoveAll(dirs[0]))
		r.start("n3")
		eventually.NoError(t, "the replica says why it does not start", func() error {
			if s, _ := r.nodes["n3"].Node.LocalStatus("g"); !strings.Contains(s.Err, "cannot vote in its old place") {
				return fmt.Errorf("%+v", s)
			}
			return nil
		})
	})
}

// unopenable is a machine that does not start while the flag is set.
type unopenable struct {
	fsm.Machine
	flag *atomic.Bool
}

func (m unopenable) Open(ctx context.Context) (fsm.Opened, error) {
	if m.flag.Load() {
		return fsm.Opened{}, errors.New("not now")
	}
	return m.Machine.Open(ctx)
}

// An engine counts on a snapshot until a machine has read it, and its log does not reach before its era.
func TestReplicaThatLostItsSnapshotsTakesTheLeadersState_extended(t *testing.T) {
	var noMachine atomic.Bool
	switching(t, func() fsm.Machine { return unopenable{kv.New(), &noMachine} }, func(t *testing.T, r *switchRig) {
		for _, to := range []string{"vsr", "raft"} {
			r.switchTo(service.SwitchRequest{Engine: to})
			s := r.settle()
			r.Stop(r.nodes["n3"])
			noMachine.Store(true)
			r.start("n3")
			r.await("n3", "the replica is open", func(s service.ReplicaStatus) bool { return s.Snapshot != 0 })
			time.Sleep(time.Second) // of the bubble, in which the replica finds its eras in order
			dirs, _ := filepath.Glob(filepath.Join(r.Dir, "n3", "groups", s.ID.String(), "*", "engine*", "snap*"))
			r.must(filepath.WalkDir(dirs[0], func(path string, d os.DirEntry, err error) error {
				if err != nil || d.IsDir() {
					return err
				}
				return os.Truncate(path, 10)
			}))
			noMachine.Store(false)
			r.add()
			r.settle()
		}
	})
}

// A change of members makes the terms of vsr leap by far more than service.TermsPerEra.
func TestTermsRiseAcrossASwitch(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		r.switchTo(service.SwitchRequest{Engine: "vsr"})
		r.must(r.admin().Replace(t.Context(), "g", "n3", "n4", false))
		before := r.settle()
		r.switchTo(service.SwitchRequest{Engine: "raft"})
		after := r.settle()
		if after.Term <= before.Term {
			t.Errorf("term %d follows term %d", after.Term, before.Term)
		}
		name := func(engine string, _ engine.Term) string { return engine }
		if was, is := before.TermText(before.Term, name), after.TermText(after.Term, name); was != "vsr of era 1" || is != "raft of era 2" {
			t.Errorf("%q, then %q", was, is)
		}
	})
}
