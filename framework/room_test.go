package framework_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine"
)

// tightCluster has the group "kv" on nodes whose memory and disks the test controls.
type tightCluster struct {
	t     *testing.T
	nodes []*framework.Node
	short []*atomic.Bool // of memory
	disks []*memfs.FS
	heaps []*heap
	confs []framework.NodeConfig
	rig   *noderig.Cluster
}

func newTightCluster(t *testing.T, engineName string, nodes int, machine func() fsm.Machine) *tightCluster {
	c, rig := &tightCluster{t: t}, noderig.New(t)
	c.rig = rig
	for i := range nodes {
		short, disk, h := new(atomic.Bool), memfs.New(), new(heap)
		h.limit.Store(8 << 30)
		c.heaps = append(c.heaps, h)
		c.confs = append(c.confs, framework.NodeConfig{
			Name: fmt.Sprint("n", i+1), FS: disk, Engines: map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()},
			Machines: func(string, string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return h.holding(machine()), nil }, nil
			},
			Memory: func() service.Room {
				size := h.limit.Load()
				return service.Room{Limit: "GOMEMLIMIT", Size: size, Free: map[bool]int64{false: size - h.used.Load()}[short.Load()], Reserve: size / 4}
			},
		})
		m := rig.Serve(c.confs[i], server.Config{})
		c.nodes, c.short, c.disks = append(c.nodes, m.Node), append(c.short, short), append(c.disks, disk)
	}
	rig.Form()
	if _, err := c.nodes[0].Ensure(t.Context(), service.GroupSpec{Name: "kv", Engine: engineName, Machine: "builtin:kv", Replicas: nodes}); err != nil {
		t.Fatal(err)
	}
	c.awaitPut(nil)
	return c
}

func newKV() fsm.Machine { return kv.New() }

func (c *tightCluster) propose(command []byte) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Minute) // virtual time would run on for ever
	defer cancel()
	_, err := c.nodes[0].Propose(ctx, "kv", service.Command{Data: command})
	if ctx.Err() != nil {
		c.t.Errorf("a command got no answer: %v", err)
	}
	return err
}

// awaitPut repeats a put until it ends as expected, and returns its error.
func (c *tightCluster) awaitPut(want error) (err error) {
	c.t.Helper()
	for range 100 {
		if err = c.propose(kv.Put("probe", nil, 0)); errors.Is(err, want) {
			return err
		}
		time.Sleep(200 * time.Millisecond)
	}
	c.t.Fatalf("a put: %v, want %v", err, want)
	return nil
}

func (c *tightCluster) problems() (names []string) {
	h, err := c.nodes[0].ClusterHealth(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	for _, p := range h.Problems {
		names = append(names, p.Name)
	}
	return names
}

func onEngines(t *testing.T, test func(t *testing.T, engine string)) {
	for _, name := range []string{"raft", "vsr"} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, name) }) })
	}
}

func TestMajorityShortOfMemory_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c := newTightCluster(t, name, 3, newKV)
		for i, n := range c.nodes { // with the leader, and without
			c.short[i].Store(true)
			c.short[(i+1)%3].Store(true)
			time.Sleep(15 * time.Second)
			err := c.awaitPut(engine.ErrNoRoom)
			if text := err.Error(); engine.HappenedOf(err) != engine.No || !strings.Contains(text, " is short of memory") || !strings.Contains(text, "GOMEMLIMIT") {
				t.Errorf("happened: %v: %v", engine.HappenedOf(err), err)
			}
			if got := c.problems(); !slices.Contains(got, "no-room") {
				t.Errorf("problems: %v", got)
			}
			ctx := t.Context()
			_, read := n.Query(ctx, "kv", service.ReadQuery{Data: kv.GetQuery("probe")})
			_, create := n.Ensure(ctx, service.GroupSpec{Name: fmt.Sprint("g", i), Machine: "builtin:kv", Replicas: 1})
			if err := errors.Join(read, create, n.OpenSession(ctx, "kv", service.SessionID{1}, service.SessionOptions{}), c.propose(kv.Delete("probe"))); err != nil {
				t.Errorf("in a shortage: %v", err)
			}
			if _, err := n.CreateGroup(ctx, service.GroupSpec{Name: "everywhere", Machine: "builtin:kv", Replicas: 3}); !errors.Is(err, engine.ErrNoRoom) {
				t.Errorf("a new replica on the node that is short: %v", err)
			}
			c.short[i].Store(false)
			c.short[(i+1)%3].Store(false)
			c.awaitPut(nil)
		}
	})
}

func TestMachineWithoutMarksGetsNothingInAShortage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTightCluster(t, "vsr", 1, func() fsm.Machine { return struct{ fsm.Machine }{kv.New()} })
		c.short[0].Store(true)
		_ = c.awaitPut(engine.ErrNoRoom)
		if err := c.propose(kv.Delete("probe")); !errors.Is(err, engine.ErrNoRoom) {
			t.Errorf("a delete: %v", err)
		}
	})
}

// ponderous does not say in time whether a command about the key "slow" frees room.
type ponderous struct{ *kv.Machine }

func (m ponderous) FreesRoom(ctx context.Context, command []byte) bool {
	if strings.Contains(string(command), "slow") {
		<-ctx.Done()
	}
	return m.Machine.FreesRoom(ctx, command)
}

func TestCommandsKeepTheirOrderWhenAShortageEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTightCluster(t, "vsr", 1, func() fsm.Machine { return ponderous{kv.New()} })
		c.short[0].Store(true)
		_ = c.awaitPut(engine.ErrNoRoom)
		if err := c.propose(kv.Put("slow", nil, 0)); !errors.Is(err, engine.ErrBusy) {
			t.Errorf("without the machine's answer: %v", err)
		}
		deleted := make(chan error, 1)
		batch := []service.Command{{Data: kv.Delete("slow")}}
		c.nodes[0].ProposeAsync(t.Context(), "kv", batch, func(_ int, _ service.Receipt, err error) { deleted <- err })
		clear(batch[0].Data) // the caller may reuse both
		clear(batch)
		c.short[0].Store(false)
		time.Sleep(500 * time.Millisecond) // the node has measured again, and the machine still ponders
		if err := errors.Join(c.propose(kv.Put("slow", nil, 0)), <-deleted); err != nil {
			t.Fatal(err)
		}
		a, err := c.nodes[0].Query(t.Context(), "kv", service.ReadQuery{Data: kv.GetQuery("slow")})
		if _, found, _ := kv.DecodeItem(a.Value); !found {
			t.Errorf("the put has overtaken the delete: %v", err)
		}
	})
}

// TestShortageOfDisk needs the deleted values to leave the log and the snapshots.
func TestShortageOfDisk(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c := newTightCluster(t, name, 1, newKV)
		c.disks[0].Space(24 << 20)
		random, value := rand.NewChaCha8([32]byte{}), make([]byte, 15<<10)
		var deletes [][]byte
		for err := error(nil); !errors.Is(err, engine.ErrNoRoom); time.Sleep(5 * time.Millisecond) {
			key := fmt.Sprint(len(deletes))
			deletes = append(deletes, kv.Delete(key))
			_, _ = random.Read(value)
			if err = c.propose(kv.Put(key, value, 0)); err != nil && !strings.Contains(err.Error(), "short of disk") {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute)
		if got := c.problems(); !slices.Equal(got, []string{"no-room"}) {
			t.Errorf("problems: %v", got)
		}
		for step := range slices.Chunk(deletes, 1000) {
			if err := c.propose(kv.Txn{Then: step}.Command()); err != nil {
				t.Fatal(err)
			}
		}
		c.awaitPut(nil)
	})
}

func TestSnapshotThatDoesNotFitIsNotWritten(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c := newTightCluster(t, name, 1, newKV)
		random, value := rand.NewChaCha8([32]byte{}), make([]byte, 100<<10)
		for i := range 20 {
			_, _ = random.Read(value)
			if err := c.propose(kv.Put(fmt.Sprint(i), value, 0)); err != nil {
				t.Fatal(err)
			}
		}
		var writes atomic.Int64
		c.disks[0].Hook(func(op memfs.Op) error {
			if op.Kind == memfs.Write && op.Len > 32<<10 && strings.Contains(op.Name, "/snap") {
				writes.Add(1)
			}
			return nil
		})
		c.disks[0].Space(500 << 10)
		time.Sleep(5 * time.Second) // until the node has noticed: a put that finds the log without room waits for some
		_ = c.awaitPut(engine.ErrNoRoom)
		if time.Sleep(10 * time.Second); writes.Load() > 0 {
			t.Errorf("%d writes of a snapshot", writes.Load())
		}
	})
}

func TestOneShortDiskOfThreeStopsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTightCluster(t, "vsr", 3, newKV)
		c.lead(0)
		c.disks[0].Space(300 << 10)
		time.Sleep(15 * time.Second)
		if c.status(0).Role == "leader" {
			t.Error("the node that is short still leads")
		}
		if got, err := c.problems(), c.propose(kv.Put("k", nil, 0)); !slices.Equal(got, []string{"short-of-disk"}) || err != nil {
			t.Errorf("problems: %v; a put: %v", got, err)
		}
		c.disks[1].Space(300 << 10)
		_ = c.awaitPut(engine.ErrNoRoom)
	})
}
