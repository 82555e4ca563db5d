package framework_test

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/internal/testkit/bulky"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine"
)

const oneCopyBytes, oneCopyDiskBytes = 256 << 20, 384 << 20

// A oneCopyCluster has the group "g" with a consumer, on three disks that hold one and a half of its databases. Each replica
// has a snapshot after three commands, and the group has executed five. n1 leads.
type oneCopyCluster struct {
	t        *testing.T
	rig      *noderig.Cluster
	isShort  atomic.Bool // n3 lacks memory
	isUncut  bool        // the power has stayed on
	isSQL    bool        // see bulky.Machine; from the nodes' next start
	disks    [3]*memfs.FS
	members  [3]*inprocess.Member
	notes    [3]bulky.Notes
	versions [3]string      // of the state machines at their nodes' next start
	starting sync.WaitGroup // a power cut waits for it
	backup   bytes.Buffer   // after three commands
	early    []byte         // the record of n3's state machine after one command
}

func newOneCopyCluster(t *testing.T, engineName string) *oneCopyCluster {
	c := &oneCopyCluster{t: t, rig: noderig.New(t)}
	for i := range c.disks {
		c.disks[i] = memfs.New()
		c.start(i)
	}
	c.rig.Form()
	ctx, n := t.Context(), c.members[0].Node
	_, err := n.Ensure(ctx, service.GroupSpec{Name: "g", Engine: engineName, Machine: "builtin:bulky", Replicas: 3})
	c.must(err)
	c.await("n1 leads", func() bool { return n.Transfer(ctx, "g", "n1") == nil })
	c.add(1)
	c.early = c.disks[2].Bytes(c.find(2, "record.json"))
	c.must(n.ChangeConsumer(ctx, "g", service.ConsumerChange{Op: service.ConsumerCreate, Consumer: "c", Prefix: true}))
	c.add(3)
	for _, m := range c.members {
		_, err := m.Node.TakeSnapshot(ctx, "g")
		c.must(err)
	}
	_, err = n.Backup(ctx, "g", &c.backup)
	c.must(err)
	c.add(5)
	return c
}

func (c *oneCopyCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *oneCopyCluster) start(i int) {
	disk, version, isSQL := c.disks[i], c.versions[i], c.isSQL
	disk.Space(0)
	_, used, _ := disk.Free("/")
	disk.Space(oneCopyDiskBytes - int64(used))
	c.members[i] = c.rig.Serve(framework.NodeConfig{
		Name: fmt.Sprint("n", i+1), FS: smallLogs{disk}, Engines: map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()},
		Machines: func(string, string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) {
				return &bulky.Machine{Database: bulky.Database{Bytes: oneCopyBytes}, Version: version, Notes: &c.notes[i], IsSQL: isSQL}, nil
			}, nil
		},
		Memory: func() service.Room {
			memory := service.Room{Size: 8 << 30, Free: 8 << 30, Reserve: 2 << 30}
			if i == 2 && c.isShort.Load() {
				memory.Free = 0
			}
			return memory
		},
	}, server.Config{})
}

// smallLogs is a disk on which a log's files are small, and so are read quickly at a start.
type smallLogs struct{ *memfs.FS }

func (smallLogs) SimulatedLogFileBytes() int64 { return 16 << 10 }

func (c *oneCopyCluster) await(what string, holds func() bool) {
	c.t.Helper()
	for end := time.Now().Add(2 * time.Minute); !holds(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			s, err := c.members[0].Node.GroupStatus(c.t.Context(), "g")
			for _, r := range s.Replicas {
				c.t.Logf("%s at %d: %s %s", r.Role, r.Applied, r.Machine.State, r.Machine.Err)
			}
			c.t.Fatalf("not true: %s; %v", what, err)
		}
	}
}

func (c *oneCopyCluster) allCount(n int64) bool {
	return c.notes[0].Count.Load() == n && c.notes[1].Count.Load() == n && c.notes[2].Count.Load() == n
}

func (c *oneCopyCluster) add(upTo int64) {
	for range upTo - c.notes[0].Count.Load() {
		_, err := c.members[0].Node.Propose(c.t.Context(), "g", service.Command{Data: []byte("add")})
		c.must(err)
	}
	c.await("all have executed the commands", func() bool { return c.allCount(upTo) })
	synctest.Wait()
}

func (c *oneCopyCluster) find(i int, name string) (found string) {
	c.must(storage.WalkDir(c.disks[i], "/", func(path string, _ fs.DirEntry, _ error) error {
		if filepath.Base(path) == name {
			found = path
		}
		return nil
	}))
	if found == "" {
		c.t.Fatalf("n%d has no file %s", i+1, name)
	}
	return found
}

func (c *oneCopyCluster) isSuspended() bool {
	return slices.ContainsFunc(c.members[2].Node.Replicas(), func(g *replica.Group) bool { return g.Status().Machine.Aside })
}

// suspend leaves n3 without memory until its replica stands aside.
func (c *oneCopyCluster) suspend() {
	c.isShort.Store(true)
	defer c.isShort.Store(false)
	c.await("n3 stands aside", c.isSuspended)
}

// oneCopyLoads make n3 load a state. Each calls arm before it does so. A power cut may then fail any request.
var oneCopyLoads = map[string]func(c *oneCopyCluster, arm func()){
	"replay": func(c *oneCopyCluster, arm func()) {
		for i, m := range c.members {
			c.rig.Stop(m)
			c.must(c.disks[i].RemoveAll(c.find(i, "emitted")))
		}
		c.starting.Add(1)
		defer c.starting.Done()
		arm()
		for i := range c.members {
			c.start(i)
		}
	},
	"newer snapshot": func(c *oneCopyCluster, arm func()) {
		c.rig.Stop(c.members[2])
		c.disks[2].Put(c.find(2, "record.json"), c.early)
		c.starting.Add(1)
		defer c.starting.Done()
		arm()
		c.start(2)
	},
	"restore": func(c *oneCopyCluster, arm func()) {
		arm()
		ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Second)
		defer cancel()
		_, _ = c.members[0].Node.Restore(ctx, "g", &c.backup, service.RestoreOptions{AcceptLoss: true}) // the disk has no room for a saved state
	},
	"second return": func(c *oneCopyCluster, arm func()) {
		c.suspend()
		c.await("n3 has returned", func() bool { return !c.isSuspended() })
		c.suspend()
		arm()
	},
	"rebuild": func(c *oneCopyCluster, arm func()) {
		arm()
		ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Second)
		defer cancel()
		_ = c.members[0].Node.Rebuild(ctx, "g", "n3")
	},
}

// cutAt cuts the power of some nodes before a step of n3, counted from the one that renames its old files. It reports
// whether the load has so many steps.
func (c *oneCopyCluster) cutAt(load string, step int, nodes []int) bool {
	var steps atomic.Int64
	var isArmed atomic.Bool
	cut := make(chan struct{})
	c.disks[2].Hook(func(op memfs.Op) error {
		isFirst := op.Kind == memfs.Rename && strings.HasPrefix(filepath.Base(op.Name), "trial-")
		isOfLoad := op.Kind != memfs.Read && op.Kind != memfs.Open &&
			(filepath.Base(op.Name) == "replica" || strings.Contains(op.Name, "machine-") || strings.Contains(op.Name, "trial-"))
		if isArmed.Load() && (isFirst || isOfLoad && steps.Load() > 0) && steps.Add(1) == int64(step) {
			c.starting.Wait()
			for _, i := range nodes {
				c.disks[i].Detach()
			}
			close(cut)
		}
		return nil
	})
	oneCopyLoads[load](c, func() { isArmed.Store(true) })
	select {
	case <-cut:
	case <-time.After(10 * time.Second):
		isArmed.Store(false)
		return false
	}
	for _, i := range nodes {
		c.disks[i] = c.disks[i].Crash(rand.New(rand.NewPCG(uint64(step), uint64(i))))
		_ = c.members[i].Close(c.t.Context())
	}
	for _, i := range nodes {
		c.start(i)
	}
	return true
}

// expectWhole waits until the group takes a command, and all replicas have the same state as the backlog.
func (c *oneCopyCluster) expectWhole(load string) {
	ctx, n := c.t.Context(), c.members[0].Node
	last := service.Command{Data: []byte("add"), Key: service.IdempotencyKey{Name: "last"}}
	c.await("the group takes a command", func() bool {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		_, err := n.Propose(ctx, "g", last)
		return err == nil
	})
	c.await("all have the state", func() bool { return load == "restore" && c.allCount(4) || load != "restore" && c.allCount(6) })
	for i := range c.notes {
		if c.notes[i].Overflows.Load() > 0 && c.isUncut {
			c.t.Errorf("n%d has filled its disk", i+1)
		}
	}
	if load == "restore" {
		return
	}
	c.await("the consumer gets all its events", func() bool {
		d, err := n.FetchEvents(ctx, "g", service.Fetch{Consumer: "c"})
		return err == nil && len(d.Events) == 5 && d.Events[0].Topic == "2" && d.Events[4].Topic == "6"
	})
}

// loadWithCuts cuts the power at every n-th step of each load, and also lets the load end.
func loadWithCuts(t *testing.T, every int, cuts map[string][]int) {
	for _, engineName := range []string{"raft", "vsr"} {
		for load := range oneCopyLoads {
			for who, nodes := range cuts {
				t.Run(engineName+"/"+load+"/"+who, func(t *testing.T) {
					for step, isCut := min(every, 4), true; isCut && !t.Failed(); step += every {
						synctest.Test(t, func(t *testing.T) {
							t.Log("step", step)
							c := newOneCopyCluster(t, engineName)
							isCut = c.cutAt(load, step, nodes)
							c.isUncut = !isCut
							if c.isUncut && step <= 4 {
								t.Error("the old files were not deleted")
							}
							c.expectWhole(load)
						})
					}
				})
			}
		}
	}
}

func TestStateThatFitsOnceIsLoaded_extended(t *testing.T) {
	loadWithCuts(t, 100, map[string][]int{"all": {0, 1, 2}})
}

func TestPowerCutAtEveryStepOfALoad_long(t *testing.T) {
	loadWithCuts(t, race.Fewer, map[string][]int{"one": {2}, "all": {0, 1, 2}})
}

// problems returns the group's problems of one name.
func (c *oneCopyCluster) problems(name string) []service.Problem {
	s, err := c.members[0].Node.GroupStatus(c.t.Context(), "g")
	c.must(err)
	return slices.DeleteFunc(s.Health.Problems, func(p service.Problem) bool { return p.Name != name })
}

func TestReplicaThatCannotReplayIsRebuiltAsAdvised_extended(t *testing.T) {
	for _, engineName := range []string{"raft", "vsr"} {
		synctest.Test(t, func(t *testing.T) {
			c := newOneCopyCluster(t, engineName)
			c.rig.Stop(c.members[2])
			c.must(c.disks[2].RemoveAll(c.find(2, "emitted")))
			c.versions[2] = "2"
			c.start(2)
			c.await("the status advises a rebuild", func() bool {
				down := c.problems("machine-down")
				return len(down) == 1 && strings.Contains(down[0].Text, "diarchy group rebuild")
			})
			c.must(c.members[0].Node.Rebuild(t.Context(), "g", "n3"))
			c.expectWhole("rebuild")
		})
	}
}

func TestStatusWarnsOfADatabaseThatCannotBeLoadedAgain_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const name = "no-room-to-reload"
		c := newOneCopyCluster(t, "vsr")
		time.Sleep(2 * time.Minute)
		if found := c.problems(name); len(found) != 0 {
			t.Fatalf("with a log on disk: %v", found)
		}
		_, err := c.members[0].Node.SwitchEngine(t.Context(), "g", service.SwitchRequest{Durability: "memory", Wait: true})
		c.must(err)
		c.await("the status warns", func() bool {
			found := c.problems(name)
			return len(found) == 3 && strings.Contains(found[0].Text, "log in memory")
		})
		for _, disk := range c.disks {
			disk.Space(2 * oneCopyBytes)
		}
		c.await("more disk ends the warning", func() bool { return len(c.problems(name)) == 0 })
	})
}
