package framework_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/testkit/signed"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/vsrengine"
	"golang.org/x/crypto/ssh"
)

const (
	ann, bob     = signed.Key("ann"), signed.Key("bob")
	toyMaker     = signed.Key("toy maker")
	programGrace = 20 * time.Second
)

// deployRig has nodes whose programs are texts. All run the machine "notes", but those that say "broken", "shut" or "typed".
type deployRig struct {
	*rig
	nodes []*rigNode
	keys  sync.Map // by node, if its key is not Ann's
	ran   sync.Map // "NODE: PROGRAM"
}

func onDeployRigs(t *testing.T, count int, test func(*testing.T, *deployRig)) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &deployRig{rig: newRig(t, driver)}
				r.tune = func(c *NodeConfig) { c.Deploy, c.Tick = r.config(c.Name), 250*time.Millisecond }
				r.nodes = r.form(count)
				r.atLevel(level.Max, r.nodes...)
				test(t, r)
			})
		})
	}
}

func (r *deployRig) config(node string) DeployConfig {
	return DeployConfig{
		Grace: programGrace,
		Signers: func() (programs.Signers, error) {
			key, _ := r.keys.LoadOrStore(node, ann)
			return programs.ParseSigners(key.(signed.Key).Line("notes") + toyMaker.Line("toy"))
		},
		Start: func(_ context.Context, _ string, b programs.Bundle) (fsm.Machine, error) {
			var text strings.Builder
			if err := b.Extract(&text, programs.ThisSystem); err != nil {
				return nil, err
			}
			if r.ran.Store(node+": "+text.String(), true); text.String() == "broken" {
				return nil, errors.New("it is broken")
			}
			if text.String() == "typed" {
				return &notesWithTypedCalls{}, nil
			}
			if text.String() == "shut" {
				return &shutNotes{}, nil
			}
			return &notes{}, nil
		},
	}
}

type shutNotes struct{ notes }

func (*shutNotes) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{}, errors.New("it does not open")
}

func (r *deployRig) put(key signed.Key, group, program string) (service.ProgramReport, error) {
	bundle, _ := key.Bundle("notes", "1", program)
	return r.nodes[0].PutProgram(r.ctx(time.Minute), group, "somebody", bytes.NewReader(bundle))
}

// deploy creates or upgrades the group "notes".
func (r *deployRig) deploy(program string) (machine string) {
	r.t.Helper()
	list, err := r.nodes[0].Programs(r.ctx(time.Minute), "notes")
	r.must(err)
	rep, err := r.put(ann, "notes", program)
	r.must(err)
	if list.Machine == "" {
		_, err = r.nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "notes", Machine: rep.Machine, Replicas: 3})
	} else {
		_, err = r.nodes[0].Upgrade(r.ctx(time.Minute), "notes", rep.Machine, service.UpgradeOptions{})
	}
	r.must(err)
	r.propose(r.nodes[0], "notes", program)
	return rep.Machine
}

func (r *deployRig) runs(machine string, nodes ...*rigNode) {
	r.t.Helper()
	for _, n := range nodes {
		r.eventually(n.name+" runs "+machine, func() bool {
			s, _ := n.LocalStatus("notes")
			return s.Machine.State == "running" && s.Machine.Machine == machine
		})
	}
}

func (r *deployRig) restart(i int) *rigNode {
	r.stop(r.nodes[i].name)
	r.nodes[i] = r.start(r.nodes[i].name)
	return r.nodes[i]
}

func programFiles(n *rigNode) []string {
	files, _ := filepath.Glob(filepath.Join(n.dir, "programs", "*"))
	return files
}

func TestEachNodeChecksTheKey_extended(t *testing.T) {
	onDeployRigs(t, 4, func(t *testing.T, r *deployRig) {
		r.keys.Store("n2", bob)
		first := r.deploy("first")
		if placed := r.status(r.nodes[0], "notes").Placed; slices.Contains(placed, r.nodes[1].id) {
			t.Fatal("the group is on a node that refuses its program")
		}
		r.keys.Store("n3", bob)
		if _, err := r.put(ann, "notes", "second"); !errors.Is(err, engine.ErrDenied) || !strings.Contains(err.Error(), "node n3") {
			t.Errorf("a key that one member has removed: %v", err)
		}
		// The other members have that file, but the catalogue does not list it.
		_, second := ann.Bundle("notes", "1", "second")
		if _, err := r.nodes[0].Upgrade(r.ctx(time.Minute), "notes", second, service.UpgradeOptions{}); !errors.Is(err, engine.ErrInvalid) {
			t.Errorf("an upgrade to a program that was refused: %v", err)
		}
		if _, err := r.nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "other", Machine: first}); !errors.Is(err, engine.ErrInvalid) {
			t.Errorf("another group with this one's program: %v", err)
		}
		if err := r.nodes[0].GetProgram(r.ctx(time.Minute), "other", first, new(bytes.Buffer)); !errors.Is(err, engine.ErrInvalid) {
			t.Errorf("this group's program under another's name: %v", err)
		}
		if _, err := r.put(ann, "other", "broken"); !errors.Is(err, engine.ErrInvalid) && !errors.Is(err, engine.ErrDenied) {
			t.Errorf("a first program that does not start: %v", err)
		}
		// The catalogue and a peer both offer the program to a new member.
		_ = r.nodes[0].Replace(r.ctx(10*time.Second), "notes", "n4", "n2", false)
		r.eventually("n2 says why it has no machine", func() bool {
			s, _ := r.nodes[1].LocalStatus("notes")
			return strings.Contains(s.Machine.Err, "does not allow the key")
		})
		if _, ran := r.ran.Load("n2: first"); ran || len(programFiles(r.nodes[1])) > 0 {
			t.Error("a node has taken a program that it does not allow")
		}
		var passedOn bytes.Buffer
		r.must(r.nodes[1].GetProgram(r.ctx(time.Minute), "notes", first, &passedOn))
		if want, _ := ann.Bundle("notes", "1", "first"); !bytes.Equal(passedOn.Bytes(), want) {
			t.Errorf("a node without the program sends %q", &passedOn)
		}
	})
}

func TestFirstProgramMustOpen(t *testing.T) {
	onDeployRigs(t, 3, func(t *testing.T, r *deployRig) {
		if _, err := r.put(ann, "notes", "shut"); !errors.Is(err, engine.ErrInvalid) || !strings.Contains(err.Error(), "it does not open") {
			t.Errorf("got %v", err)
		}
		if left, _ := filepath.Glob(filepath.Join(r.nodes[0].dir, "trials", "*")); len(left) > 0 {
			t.Errorf("left %v", left)
		}
	})
}

func TestEachTrialChecksTheKey(t *testing.T) {
	onDeployRigs(t, 3, func(t *testing.T, r *deployRig) {
		refused := func(machine, want string) {
			t.Helper()
			if _, err := r.nodes[0].Upgrade(r.ctx(time.Minute), "notes", machine, service.UpgradeOptions{}); !errors.Is(err, engine.ErrDenied) || !strings.Contains(err.Error(), want) {
				t.Errorf("%v; expected %q", err, want)
			}
		}
		r.create(r.nodes[0], "notes", 3)
		bundle, toy := toyMaker.Bundle("toy", "1", "a toy")
		_, err := r.nodes[0].PutProgram(r.ctx(time.Minute), "notes", "", bytes.NewReader(bundle))
		r.must(err)
		refused(toy, "for the name notes")
		first := r.deploy("first")
		refused(toy, "for the name notes")
		r.runs(r.deploy("second"), r.nodes...)
		for _, n := range r.nodes { // the leader, and each member
			r.keys.Store(n.name, bob)
			refused(first, "--sign-again")
			r.keys.Store(n.name, ann)
		}
		if _, ran := r.ran.Load("n1: a toy"); ran {
			t.Error("the toy has run")
		}
	})
}

func TestRemovedKeyStartsNoGroup(t *testing.T) {
	onDeployRigs(t, 3, func(t *testing.T, r *deployRig) {
		sent, err := r.put(ann, "notes", "first")
		r.must(err)
		create := func(nodes ...engine.NodeID) error {
			_, err := r.nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "notes", Machine: sent.Machine, Replicas: 1, Nodes: nodes})
			return err
		}
		for _, n := range r.nodes { // the node that is asked, and each other
			r.keys.Store(n.name, bob)
			for _, err := range []error{create(), create(n.id)} {
				if !errors.Is(err, engine.ErrDenied) || !strings.Contains(err.Error(), "on node "+n.name) {
					t.Errorf("%s has removed the key: %v", n.name, err)
				}
			}
			r.keys.Store(n.name, ann)
		}
		r.stop("n3")
		if err := create(r.nodes[2].id); !errors.Is(err, engine.ErrNoQuorum) {
			t.Errorf("on a node that cannot be asked: %v", err)
		}
		r.keys.Store("n1", bob)
		r.keys.Store("n2", bob)
		_, err = r.put(bob, "notes", "first")
		r.must(err)
		r.must(create())
		r.propose(r.nodes[0], "notes", "signed again")
		r.keys.Store("n1", ann)
		r.must(create()) // it exists, and has served
	})
}

// tightDisk reports no free space while it is told to.
type tightDisk struct {
	storage.FS
	full *atomic.Bool
}

func (d tightDisk) Free(dir string) (free, size uint64, ok bool) {
	if d.full.Load() {
		return 0, 1 << 40, true
	}
	return 1 << 39, 1 << 40, true
}

func TestFullDiskOfOneMemberStopsNoDeploy(t *testing.T) {
	onDeployRigs(t, 3, func(t *testing.T, r *deployRig) {
		first, tune, full := r.deploy("first"), r.tune, new(atomic.Bool)
		r.tune = func(c *NodeConfig) { tune(c); c.FS = tightDisk{storage.OS, full} }
		r.runs(first, r.restart(2))
		r.eventually("n1 leads", func() bool { return r.nodes[0].Transfer(r.ctx(time.Minute), "notes", "n1") == nil })
		full.Store(true)
		second := r.deploy("second")
		full.Store(false)
		r.runs(second, r.nodes...)
	})
}

func TestCatalogueLearnsOfEachProgramThatRuns_extended(t *testing.T) {
	onDeployRigs(t, 3, func(t *testing.T, r *deployRig) {
		first, err := r.put(ann, "notes", "first")
		r.must(err)
		_, err = r.nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "notes", Machine: first.Machine, Replicas: 1, Nodes: []engine.NodeID{r.nodes[0].id}})
		r.must(err)
		r.propose(r.nodes[0], "notes", "a note")
		second, err := r.put(ann, "notes", "second")
		r.must(err)
		r.stop("n2")
		r.stop("n3")
		_, err = r.nodes[0].Upgrade(r.ctx(30*time.Second), "notes", second.Machine, service.UpgradeOptions{})
		r.must(err)
		if _, err := r.nodes[0].Upgrade(r.ctx(30*time.Second), "notes", first.Machine, service.UpgradeOptions{}); !errors.Is(err, engine.ErrNoQuorum) {
			t.Errorf("a second upgrade that the catalogue misses: %v", err)
		}
	})
}

func TestQuietGroupDropsItsPrograms_long(t *testing.T) {
	onDeployRigs(t, 3, func(t *testing.T, r *deployRig) {
		const builds = 33 // the fewest for which a group shortens its log
		for i := range builds {
			r.deploy(fmt.Sprint("build ", i))
		}
		time.Sleep(3 * programGrace)
		list, err := r.nodes[0].Programs(r.ctx(time.Minute), "notes")
		if err != nil || len(list.Programs) != catalogue.ProgramsKept+1 {
			t.Fatalf("%d programs: %v", len(list.Programs), err)
		}
		fresh := r.start("n4")
		r.must(fresh.Join(r.ctx(time.Minute), r.nodes[0].Cluster()))
		r.registered(fresh)
		r.must(r.nodes[0].Replace(r.ctx(time.Minute), "notes", "n3", "n4", false))
		r.runs(list.Machine, fresh, r.restart(1))
		oldest := list.Programs[0].Machine
		_, err = r.nodes[0].Upgrade(r.ctx(time.Minute), "notes", oldest, service.UpgradeOptions{})
		r.must(err)
		r.runs(oldest, fresh)
	})
}

func TestRemovedKeyStopsNothing(t *testing.T) {
	onDeployRigs(t, 3, func(t *testing.T, r *deployRig) {
		machine := r.deploy("first")
		for _, n := range r.nodes {
			r.keys.Store(n.name, bob)
		}
		r.runs(machine, r.restart(1))
		named := func() bool {
			return slices.ContainsFunc(r.health(r.nodes[0]).Problems, func(p service.Problem) bool {
				return p.Name == "key-removed" && slices.Equal(p.Groups, []string{"notes"}) && strings.Contains(p.Text, strings.TrimPrefix(machine, "deployed:"))
			})
		}
		r.eventually("the status names the program", named)
		r.eventually("n1 has connected to n2 again", func() bool {
			return !slices.ContainsFunc(r.health(r.nodes[0]).Nodes, func(n service.NodeHealth) bool { return !n.Reachable })
		})
		r.stop("n3")
		rep, err := r.put(bob, "notes", "first")
		if err != nil || !slices.Equal(rep.Absent, []string{"n3"}) {
			t.Fatalf("signed again: %+v, %v", rep, err)
		}
		r.nodes[2] = r.start("n3")
		r.runs(machine, r.nodes...)
		time.Sleep(5 * time.Second) // so that n3 has judged its key
		r.eventually("all have the new signature", func() bool { return !named() })
	})
}

func TestProgramsAreFetched(t *testing.T) {
	onDeployRigs(t, 3, func(t *testing.T, r *deployRig) {
		r.deploy("first")
		r.stop("n3")
		r.deploy("second")
		last := r.deploy("third")
		r.nodes[2] = r.start("n3")
		r.runs(last, r.nodes...)
		r.eventually("n3 has all programs", func() bool { return len(programFiles(r.nodes[2])) == 3 })
		r.stop("n2")
		for _, file := range programFiles(r.nodes[1]) {
			b, _ := os.ReadFile(file)
			r.must(os.WriteFile(file, append(b[:len(b)-1], '!'), 0o600))
		}
		r.nodes[1] = r.start("n2")
		r.runs(last, r.nodes...)
		for ran := range r.ran.Range {
			if strings.HasSuffix(ran.(string), "!") {
				t.Errorf("a changed program has run: %s", ran)
			}
		}
		r.stop("n2")
		r.stop("n3")
		if _, err := r.put(ann, "notes", "fourth"); !errors.Is(err, engine.ErrNoQuorum) || engine.HappenedOf(err) != engine.No {
			t.Errorf("a program on a minority: %v", err)
		}
	})
}

func TestOldProgramsGo_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &deployRig{rig: newRig(t, raftengine.Driver())}
		r.tune = func(c *NodeConfig) { c.Deploy, c.Tick = r.config(c.Name), 250*time.Millisecond }
		r.nodes = r.form(3)
		r.atLevel(level.Max, r.nodes...)
		rep, err := r.put(ann, "notes", "first")
		r.must(err)
		_, err = r.nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "notes", Machine: rep.Machine, Options: map[string]string{"trailing_logs": "100"}})
		r.must(err)
		r.propose(r.nodes[0], "notes", "first")
		var last string
		for i := range catalogue.ProgramsKept + 2 {
			last = r.deploy(fmt.Sprint("build ", i))
		}
		_, neverRan := r.put(ann, "notes", "tried")
		_, noGroup := r.put(ann, "other", "tried")
		r.must(errors.Join(neverRan, noGroup))
		settlesAt := func(want int, why string) {
			t.Helper()
			time.Sleep(3 * programGrace)
			list, err := r.nodes[0].Programs(r.ctx(time.Minute), "notes")
			if files := programFiles(r.nodes[0]); err != nil || len(list.Programs) != want || len(files) != want {
				t.Fatalf("%s: %d programs and %d files, expected %d: %v", why, len(list.Programs), len(files), want, err)
			}
		}
		settlesAt(catalogue.ProgramsKept+3, "the log has all that have run")
		r.stop("n3")
		cutLogs := func() {
			for range 200 {
				r.propose(r.nodes[0], "notes", "a note")
			}
			for _, n := range r.cluster.Running() {
				r.eventually("the leadership moves", func() bool { return n.Node.Transfer(r.ctx(time.Minute), "notes", n.Info.Name) == nil })
				_, err := n.Node.TakeSnapshot(r.ctx(time.Minute), "notes")
				r.must(err)
			}
		}
		cutLogs()
		settlesAt(catalogue.ProgramsKept+3, "a replica does not answer")
		r.nodes[2] = r.start("n3")
		cutLogs()
		settlesAt(catalogue.ProgramsKept+1, "no log reaches back")
		fresh := r.start("n4") // the group's first program is gone
		r.must(fresh.Join(r.ctx(time.Minute), r.nodes[0].Cluster()))
		r.registered(fresh)
		r.must(r.nodes[0].Replace(r.ctx(time.Minute), "notes", "n3", "n4", false))
		r.runs(last, fresh)
		r.must(r.nodes[0].DestroyGroup(r.ctx(time.Minute), "notes", "notes"))
		settlesAt(0, "the group is destroyed")
	})
}

func TestDeployingNeedsItsLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &deployRig{rig: newOldRig(t, newSharedWorld().driver())}
		r.tune = func(c *NodeConfig) { c.Deploy, c.ManualUpgrade = r.config(c.Name), true }
		r.nodes = r.form(3)
		r.create(r.nodes[0], "notes", 3)
		rep, put := r.put(ann, "notes", "first")
		_, created := r.nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "other", Machine: rep.Machine})
		_, upgraded := r.nodes[0].Upgrade(r.ctx(time.Minute), "notes", rep.Machine, service.UpgradeOptions{})
		for _, err := range []error{put, created, upgraded} {
			if !errors.Is(err, engine.ErrUnsupported) || len(programFiles(r.nodes[0])) > 0 {
				t.Errorf("%v, and the files %v", err, programFiles(r.nodes[0]))
			}
		}
	})
}

// An earlier release could not read such a program from its own disk.
func TestUntouchedKeyNeedsItsLevel(t *testing.T) {
	token := signed.Token{Inner: ann.Signer()}
	bundle, _ := signed.BundleBy(token, "notes", "1", "first")
	for at, want := range map[int]error{level.Untouched - 1: engine.ErrUnsupported, level.Max: nil} {
		synctest.Test(t, func(t *testing.T) {
			r := &deployRig{rig: newRig(t, newSharedWorld().driver())}
			r.cluster.ReportLevel(at)
			r.tune = func(c *NodeConfig) {
				c.Deploy, c.ManualUpgrade = r.config(c.Name), at < level.Max
				c.Deploy.Signers = func() (programs.Signers, error) {
					return programs.ParseSigners("notes " + string(ssh.MarshalAuthorizedKey(token.PublicKey())))
				}
			}
			r.nodes = r.form(3)
			r.atLevel(at, r.nodes...)
			_, err := r.nodes[0].PutProgram(r.ctx(time.Minute), "notes", "somebody", bytes.NewReader(bundle))
			if files := programFiles(r.nodes[0]); !errors.Is(err, want) || (len(files) > 0) != (want == nil) {
				t.Errorf("at level %d: %v, and the files %v", at, err, files)
			}
		})
	}
}
