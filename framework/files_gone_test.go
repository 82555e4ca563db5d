package framework

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// noticedWithin is the simulated time in which a node with few groups checks all files.
const noticedWithin = 2500 * time.Millisecond

// runOnRealFiles is runOn for a directory of the real file system. The node has the groups g0 and g1.
func runOnRealFiles(t *testing.T, dir, engineName string, use func(memoryNode)) {
	runOn(t, memfs.New(), dir, engineName, func(n memoryNode) {
		n.form()
		for _, name := range []string{"g0", "g1"} {
			n.must("create", func(ctx context.Context) error {
				_, err := n.Ensure(ctx, service.GroupSpec{Name: name, Engine: engineName, Machine: "builtin:kv", Replicas: 1})
				return err
			})
			n.must("propose", func(context.Context) error { return n.put(name) })
		}
		use(n)
	}, func(c *NodeConfig) {
		c.FS = nil
		c.Machines = func(string, string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) { return kv.New(), nil }, nil
		}
	})
}

func (n memoryNode) put(group string) error {
	ctx, cancel := context.WithTimeout(n.t.Context(), 10*time.Second)
	defer cancel()
	_, err := n.Propose(ctx, group, service.Command{Data: kv.Put("k", nil, 0)})
	return err
}

// problems returns the cluster's by their names.
func (n memoryNode) problems() (map[string]service.Problem, service.ClusterHealth) {
	h, err := n.ClusterHealth(n.t.Context())
	if err != nil {
		n.t.Fatal(err)
	}
	byName := map[string]service.Problem{}
	for _, p := range h.Problems {
		byName[p.Name] = p
	}
	return byName, h
}

// removeMatching removes the files below a directory whose names match a pattern.
func removeMatching(dir, pattern string) error {
	removed := errors.New("no file matches " + pattern)
	err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if matches, _ := filepath.Match(pattern, filepath.Base(path)); err == nil && matches && !e.IsDir() {
			removed = os.Remove(path)
		}
		return err
	})
	return errors.Join(err, removed)
}

func replaceByCopy(dir string) error {
	return errors.Join(os.Rename(dir, dir+".old"), os.CopyFS(dir, os.DirFS(dir+".old")))
}

func TestReplicaWhoseFilesAreGoneStopsAndCanBeSaved(t *testing.T) {
	for _, c := range []struct {
		what       string
		ofTheNode  bool
		leavesNone bool
		lose       func(dir string) error
	}{
		{"data directory deleted", true, true, os.RemoveAll},
		{"data directory moved", true, true, func(dir string) error { return os.Rename(dir, dir+".old") }},
		{"data directory replaced", true, false, replaceByCopy},
		{"group's directory deleted", false, true, os.RemoveAll},
		{"group's directory replaced", false, false, replaceByCopy},
		{"log deleted", false, false, func(dir string) error { return removeMatching(dir, "*.seg") }},
		{"votes deleted", false, false, func(dir string) error { return removeMatching(dir, "record") }},
		{"boot deleted", false, false, func(dir string) error { return removeMatching(dir, "boot") }},
		{"format deleted", false, false, func(dir string) error { return removeMatching(dir, "format") }},
	} {
		for name := range realEngines {
			t.Run(c.what+"/"+name, func(t *testing.T) {
				dir := filepath.Join(t.TempDir(), "data")
				runOnRealFiles(t, dir, name, func(n memoryNode) {
					if !c.ofTheNode {
						dir = n.dir.GroupPath(n.replicas.All().ByName["g0"].GroupID)
					}
					synctest.Wait()
					if err := c.lose(dir); err != nil {
						n.t.Fatal(err)
					}
					time.Sleep(noticedWithin)
					if err := n.put("g0"); engine.HappenedOf(err) != engine.No || err == nil {
						t.Errorf("a command: %v", err)
					}
					if err := n.put("g1"); (err != nil) != c.ofTheNode {
						t.Errorf("a command for another group: %v", err)
					}
					time.Sleep(2 * reopenMax)
					n.expectLastCopy(dir, c.ofTheNode)
				})
				if _, err := os.Stat(dir); c.leavesNone && err == nil {
					t.Errorf("%s was created again", dir)
				}
			})
		}
	}
}

func (n memoryNode) expectLastCopy(path string, ofTheNode bool) {
	found, h := n.problems()
	gone := found["files-gone"]
	if !strings.Contains(gone.Text, path) || strings.Contains(gone.Text, "data directory") != ofTheNode {
		n.t.Errorf("the problems: %v", h.Problems)
	}
	if len(found) != 2 || found["last-copy-in-memory"].Severity != service.Critical || len(h.Nodes[0].NeededBy) == 0 {
		n.t.Errorf("the problems: %v; the node is needed by %v", h.Problems, h.Nodes[0].NeededBy)
	}
	for _, g := range h.Groups {
		if g.Name == "g0" && g.Leader != "" {
			n.t.Errorf("the group has the leader %s", g.Leader)
		}
	}
	var backup bytes.Buffer
	if rep, err := n.BackupHere(n.t.Context(), "g0", &backup); err != nil || rep.Number != 1 {
		n.t.Errorf("the backup: %+v, %v", rep, err)
	}
}

func TestNodeWritesNoRecordOnceItsDirectoryIsGone(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	runOnRealFiles(t, dir, "raft", func(n memoryNode) {
		synctest.Wait()
		if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)); err != nil { // as after an unmount
			t.Fatal(err)
		}
		record := n.replicas.All().ByName["g0"].Record()
		for _, err := range []error{n.dir.WriteGroup(record), n.dir.StoreView(n.views.Get()), n.dir.WriteProbe()} {
			if !errors.Is(err, storage.ErrGone) {
				t.Errorf("a write: %v", err)
			}
		}
	})
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("the node has written %v", left)
	}
}

func TestDeletedLockAloneStopsNothing(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	runOnRealFiles(t, dir, "raft", func(n memoryNode) {
		if err := os.Remove(filepath.Join(dir, "lock")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(noticedWithin)
		if err := n.put("g0"); err != nil {
			t.Error(err)
		}
	})
}

func TestFailureThatFollowsADeletionKeepsTheState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFailingEngine()
		n := loneNode(t, t.TempDir(), map[string]*failingEngine{"failing": f})
		defer closeNode(t, n)
		host(n, 1, "failing")
		r := n.replicas.All().ByName["failing"]
		g := r.Live()
		if err := os.RemoveAll(n.dir.GroupPath(r.GroupID)); err != nil {
			t.Fatal(err)
		}
		f.fail(errors.New("no such file")) // before the next check
		time.Sleep(2 * reopenMax)
		if g == nil || r.Live() != g || !errors.Is(r.Failure(), storage.ErrGone) {
			t.Errorf("the replica was closed, or has the wrong cause: %v", r.Failure())
		}
	})
}

func TestDeletedSharedLogCostsNoWrite(t *testing.T) {
	for name := range realEngines {
		t.Run(name, func(t *testing.T) {
			dir, crashed := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "data")
			var id engine.NodeID
			runOn(t, memfs.New(), dir, name, func(n memoryNode) {
				n.form()
				n.keepBusy()
				if err := os.Remove(filepath.Join(dir, "shared-log", "frames")); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute) // a failed log is tried again meanwhile
				if found, h := n.problems(); len(found) != 1 || !strings.Contains(found["shared-log-fails"].Text, storage.ErrGone.Error()) {
					t.Errorf("the problems: %v", h.Problems)
				}
				n.expectBusySums("without the shared log")
				synctest.Wait()
				if err := os.CopyFS(crashed, os.DirFS(dir)); err != nil {
					t.Fatal(err)
				}
			}, func(c *NodeConfig) { c.FS, id = nil, c.ID })
			runOn(t, memfs.New(), crashed, name, func(n memoryNode) { n.expectBusySums("after a crash") }, func(c *NodeConfig) { c.FS, c.ID = nil, id })
		})
	}
}

func TestFailingTestWriteIsAProblem(t *testing.T) {
	faults := engine.NewDiskFaults()
	runOn(t, memfs.New(), withoutRealFiles(t), "raft", func(n memoryNode) {
		n.form()
		for _, fault := range []engine.DiskFault{{Broken: true}, {Full: true}, {}} {
			faults.Set(fault)
			time.Sleep(noticedWithin)
			if found, h := n.problems(); strings.Contains(found["disk-fails"].Text, "input/output error") != fault.Broken {
				t.Errorf("%+v: %v", fault, h.Problems)
			}
		}
	}, func(c *NodeConfig) { c.DiskFaults = faults })
}

func TestDeletedOlderStoreIsNoticed(t *testing.T) {
	for store, file := range map[string]string{"wal": "wal-meta.db", "boltdb": "raft.db"} {
		dir := filepath.Join(t.TempDir(), "data")
		runOnRealFiles(t, dir, "raft", func(n memoryNode) {
			n.must("create", func(ctx context.Context) error {
				spec := service.GroupSpec{Name: "old", Engine: "raft", Machine: "builtin:kv", Replicas: 1, Options: map[string]string{"log_store": store}}
				_, err := n.Ensure(ctx, spec)
				return err
			})
			time.Sleep(noticedWithin)
			n.must("propose", func(context.Context) error { return n.put("old") })
			r := n.replicas.All().ByName["old"]
			if err := removeMatching(n.dir.GroupPath(r.GroupID), file); err != nil {
				n.t.Fatal(err)
			}
			time.Sleep(noticedWithin)
			if !errors.Is(r.Failure(), storage.ErrGone) {
				n.t.Errorf("%s: %v", store, r.Failure())
			}
		})
	}
}
