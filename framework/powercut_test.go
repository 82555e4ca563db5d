package framework

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine"
)

var realEngines = map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()}

// withoutRealFiles returns a path for a data directory. The test fails if it leaves a real file
// there, in the working directory or among the temporary files.
func withoutRealFiles(t *testing.T) string {
	root := t.TempDir()
	t.Chdir(root)
	t.Setenv("TMPDIR", root)
	t.Cleanup(func() {
		if left, err := os.ReadDir(root); err != nil || len(left) > 0 {
			t.Errorf("real files: %v, %v", left, err)
		}
	})
	return filepath.Join(root, "data")
}

// memoryNode is a node of a cluster of one, with a real engine, on a disk in memory.
type memoryNode struct {
	*Node
	t *testing.T
}

// noFileIsDamaged is a log that fails the test if the node calls one of its records damaged.
type noFileIsDamaged struct{ t *testing.T }

func (l noFileIsDamaged) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "file is restored") {
		l.t.Errorf("%s", line)
	}
	return len(line), nil
}

// runOn starts a node in a synctest bubble, calls the function and closes the node.
func runOn(t *testing.T, disk *memfs.FS, dir, engineName string, use func(memoryNode), tune ...func(*NodeConfig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		id, err := LoadNodeIDOn(disk, dir)
		if err != nil {
			t.Fatal(err)
		}
		c := NodeConfig{
			ID: id, Name: "n1", FS: disk, DataDir: dir, Streams: offline{}, Engines: realEngines, SystemEngine: engineName,
			Logger: slog.New(slog.NewTextHandler(noFileIsDamaged{t}, nil)),
			Machines: func(string, string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return new(adder), nil }, nil
			},
		}
		for _, change := range tune {
			change(&c)
		}
		n, err := OpenNode(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		defer closeNode(t, n)
		use(memoryNode{n, t})
	})
}

func (n memoryNode) must(what string, do func(context.Context) error) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), time.Minute)
	defer cancel()
	if err := do(ctx); err != nil {
		n.t.Fatalf("%s: %v", what, err)
	}
}

func (n memoryNode) form() {
	ids := []engine.NodeID{n.ID()}
	n.must("form", func(ctx context.Context) error { return n.Form(ctx, catalogue.ClusterID(ids), ids) })
	n.must("register", n.AwaitRegistered)
}

func (n memoryNode) create() {
	n.must("create", func(ctx context.Context) error {
		_, err := n.Ensure(ctx, service.GroupSpec{Name: "notes", Engine: n.cfg.SystemEngine, Machine: "builtin:sum", Replicas: 1})
		return err
	})
}

// add adds a number in the group "notes" and returns the sum.
func (n memoryNode) add(x byte) (sum byte) {
	n.must("add", func(ctx context.Context) error {
		r, err := n.Propose(ctx, "notes", service.Command{Data: number(x)})
		if err == nil {
			sum = total(r)
		}
		return err
	})
	return sum
}

func (n memoryNode) destroy() {
	n.must("destroy", func(ctx context.Context) error { return n.DestroyGroup(ctx, "notes", "notes") })
}

// settle gives the node the time for its elections, and for all that it does by itself.
func (n memoryNode) settle() { time.Sleep(6 * n.cfg.Tick) }

func (n memoryNode) hasNotes() bool { return n.views.Get().ByName["notes"] != nil }

// powerCut is a disk after a power cut, and the test's stage just before and just after it.
type powerCut struct {
	disk          *memfs.FS
	before, after int32
	at            string
}

// cutPower calls the function, and returns what a power cut could have left before each sync and
// at the end. Whatever a cut between two syncs can leave, a cut before the second one can leave too.
func cutPower(disk *memfs.FS, stage *atomic.Int32, cutsEach int, run func()) (cuts []powerCut) {
	var mu sync.Mutex
	cut := func(at string, count int) {
		mu.Lock()
		defer mu.Unlock()
		for range count {
			before, left := stage.Load(), disk.Crash(rand.New(rand.NewPCG(uint64(len(cuts)), 1)))
			cuts = append(cuts, powerCut{left, before, stage.Load(), fmt.Sprintf("power cut %d, %s", len(cuts), at)})
		}
	}
	disk.Hook(func(op memfs.Op) error {
		if op.Kind == memfs.Sync || op.Kind == memfs.SyncDir {
			cut("before a sync of "+op.Name, cutsEach)
		}
		return nil
	})
	run()
	disk.Hook(nil)
	stage.Add(1)
	cut("at the end", 8)
	var chosen []powerCut // the race detector gets only some
	for i := 0; i < len(cuts); i += race.Fewer {
		chosen = append(chosen, cuts[i])
	}
	return chosen
}

// After a power cut, a node has all that it has acknowledged, and can finish all that it has begun.
func TestNodeSurvivesAPowerCutAtAnyPoint_extended(t *testing.T) {
	const (
		formed = iota + 1
		created
		written
		destroyed
	)
	for name := range realEngines {
		t.Run(name, func(t *testing.T) {
			dir, disk := withoutRealFiles(t), memfs.New()
			var stage atomic.Int32
			var cluster engine.UUID
			cuts := cutPower(disk, &stage, 1, func() {
				runOn(t, disk, dir, name, func(n memoryNode) {
					for _, step := range []func(){n.form, n.create, func() { n.add(5) }, n.destroy} {
						step()
						stage.Add(1)
					}
					n.settle()
					cluster = n.Cluster()
				})
			})
			for _, cut := range cuts {
				runOn(t, cut.disk, dir, name, func(n memoryNode) {
					defer func() {
						if n.t.Failed() {
							n.t.Log(cut.at)
						}
					}()
					if cut.before >= formed && n.Cluster() != cluster {
						n.t.Fatalf("the node is in cluster %s, not %s", n.Cluster(), cluster)
					}
					n.form()
					n.settle()
					switch had := n.hasNotes(); {
					case had && cut.before >= destroyed:
						n.t.Fatal("the destroyed group is back")
					case !had && cut.before >= created && cut.after < written:
						n.t.Fatal("the group is lost")
					case had:
						if sum := n.add(1); sum != 6 && (sum != 1 || cut.before >= written) {
							n.t.Fatalf("the sum is %d", sum)
						}
						n.destroy()
						n.settle()
					}
					if left, err := cut.disk.List(filepath.Join(dir, "groups")); err != nil || len(left) != 1 || len(n.Self().Groups) != 1 {
						n.t.Errorf("only the system group should be left: %v, %v, %v", left, n.Self().Groups, err)
					}
				})
			}
		})
	}
}

// filesIn returns the content of the files in a directory, by their paths within it.
func filesIn(t *testing.T, disk *memfs.FS, dir string) map[string]string {
	files := map[string]string{}
	err := storage.WalkDir(disk, dir, func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			files[strings.TrimPrefix(name, dir)] = string(disk.Bytes(name))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// After a power cut during a recovery, the replica is as it was, or it is recovered and the original
// is beside it. The operator may then repeat the recovery, or start the node.
func TestRecoverSurvivesAPowerCutAtAnyPoint_extended(t *testing.T) {
	for name := range realEngines {
		t.Run(name, func(t *testing.T) {
			dir, disk := withoutRealFiles(t), memfs.New()
			var id engine.UUID
			runOn(t, disk, dir, name, func(n memoryNode) {
				n.form()
				n.create()
				n.add(5)
				id = n.views.Get().ByName["notes"].ID
			})
			disk = disk.Crash(rand.New(rand.NewPCG(1, 1))) // so that the original is durable
			original := filesIn(t, disk, filepath.Join(dir, "groups", id.String()))
			recoverOn := func(disk *memfs.FS, dryRun bool) {
				t.Helper()
				c := RecoverConfig{FS: disk, DataDir: dir, Group: "notes", Peers: []engine.NodeID{"n1"}, AcceptLoss: true, DryRun: dryRun, Engines: realEngines}
				if err := RecoverGroup(t.Context(), c); err != nil {
					t.Fatal(err)
				}
			}
			incarnation := func(disk *memfs.FS) uint32 {
				t.Helper()
				all, err := localReplicasOn(disk, dir)
				i := slices.IndexFunc(all, func(r LocalReplica) bool { return r.Group.ID == id })
				if i < 0 {
					t.Fatalf("the replica is gone: %v", err)
				}
				now, groups := all[i].Group.Incarnation, filepath.Join(dir, "groups")
				beside, err := disk.List(groups)
				beside = slices.DeleteFunc(beside, func(e fs.DirEntry) bool { return !strings.HasPrefix(e.Name(), id.String()+".") })
				if err != nil || len(beside) != int(min(now, 1)) ||
					now > 0 && !(strings.Contains(beside[0].Name(), ".before-recovery-") && maps.Equal(filesIn(t, disk, filepath.Join(groups, beside[0].Name())), original)) {
					t.Errorf("in incarnation %d, the directories beside the replica are %v (%v)", now, beside, err)
				}
				return now
			}

			var returned atomic.Int32
			cuts := cutPower(disk, &returned, 2, func() { recoverOn(disk, false) })
			want, states := incarnation(disk), map[uint32]int{}
			for _, cut := range cuts {
				t.Log(cut.at)
				if cut.before > 0 && incarnation(cut.disk) != want {
					t.Fatal("the recovery is not durable when it returns")
				}
				again := cut.disk.Clone()
				recoverOn(again, true)
				recoverOn(again, false)
				if got := incarnation(again); got != want {
					t.Fatalf("a second try gives incarnation %d, not %d", got, want)
				}
				runOn(t, cut.disk, dir, name, func(n memoryNode) {
					if n.settle(); n.add(1) != 6 {
						n.t.Fatal("the command is lost")
					}
				})
				states[incarnation(cut.disk)]++
			}
			if want == 0 || len(states) != 2 || states[0] < 2 || states[want] < 2 {
				t.Errorf("power cuts by the incarnation that they left: %v", states)
			}
		})
	}
}

// An engine or a machine may open its directory with package os. So on a node without a directory
// they must get none, although the node keeps its own files in memory.
func TestNodeWithoutDirectoryGivesNone(t *testing.T) {
	withoutRealFiles(t)
	synctest.Test(t, func(t *testing.T) {
		system, notes := newFailingEngine(), newFailingEngine()
		driver := notes.driver()
		start := driver.New
		driver.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			if c.Dir != "" {
				t.Errorf("the engine has the directory %q", c.Dir)
			}
			return start(ctx, c)
		}
		node, err := OpenNode(t.Context(), NodeConfig{
			ID: loneID, Name: "n1", Streams: offline{}, Engines: map[string]engine.Driver{"raft": system.driver(), "notes": driver},
			Machines: func(string, string) (fsm.Factory, error) {
				return func(ctx context.Context) (fsm.Machine, error) {
					if dir := fsm.Dir(ctx); dir != "" {
						t.Errorf("the machine has the directory %q", dir)
					}
					return new(adder), nil
				}, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer closeNode(t, node)
		n := memoryNode{node, t}
		n.form()
		n.must("create", func(ctx context.Context) error {
			_, err := n.CreateGroup(ctx, service.GroupSpec{Name: "notes", Engine: "notes", Machine: "builtin:sum", Replicas: 1})
			return err
		})
		n.add(1)
		notes.fail(errNoSpace)
		time.Sleep(2 * reopenMax)
		if starts := len(notes.starts()); starts != 1 {
			t.Errorf("a replica that has stored nothing was started %d times", starts)
		}
	})
}

// A founder that was removed from a group, and is added again with nothing, must join. If it founded
// the group again, it could lead an empty group beside the real one.
func TestNodeWithoutDirectoryFoundsAGroupOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, err := OpenNode(t.Context(), NodeConfig{ID: loneID, Name: "n1", Streams: offline{}, Engines: realEngines})
		if err != nil {
			t.Fatal(err)
		}
		defer closeNode(t, n)
		self := []engine.NodeID{loneID}
		var g catalogue.Group
		g.ID, g.Name, g.Engine, g.Placed = engine.UUID{7}, "notes", "vsr", self
		if err := n.dir.WriteGroup(datadir.Record{Group: g.GroupInfo, Founders: self, Removed: true}); err != nil {
			t.Fatal(err)
		}
		n.views.Offer(0, &catalogue.State{Number: 1, Groups: []catalogue.Group{g}})
		synctest.Wait()
		if r, err := n.dir.ReadGroup(g.ID); err != nil || r.Removed || len(r.Founders) > 0 {
			t.Errorf("the replica starts with the record %+v (%v)", r, err)
		}
	})
}
