package framework_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// heap is the memory of a node, which the states of its key-value machines use.
type heap struct {
	limit, used, machines atomic.Int64
	exceeded              atomic.Bool
	newest                atomic.Pointer[weak.Pointer[kv.Machine]]
}

func (h *heap) holding(m fsm.Machine) fsm.Machine {
	if plain, ok := m.(*kv.Machine); ok {
		h.machines.Add(1)
		h.newest.Store(new(weak.Make(plain)))
		return &weighed{Machine: plain, heap: h}
	}
	return m
}

type weighed struct {
	*kv.Machine
	heap *heap
	size func() int64
	held atomic.Int64
}

func (m *weighed) hold(n int64) {
	if m.heap.used.Add(n-m.held.Swap(n)) > m.heap.limit.Load() {
		m.heap.exceeded.Store(true)
	}
}

func (m *weighed) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Machine.Open(ctx)
	m.size = o.Size
	return o, err
}

func (m *weighed) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	defer func() { m.hold(m.size()) }()
	return m.Machine.Apply(ctx, b, results)
}

func (m *weighed) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	defer func() { m.hold(m.size()) }()
	return m.Machine.Restore(ctx, info, r)
}

func (m *weighed) Close() error { m.hold(0); return nil }

func (c *tightCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *tightCluster) status(i int) service.ReplicaStatus {
	s, err := c.nodes[i].LocalStatus("kv")
	c.must(err)
	return s
}

func (c *tightCluster) lead(i int) {
	eventually.NoError(c.t, "transfer", func() error { return c.nodes[i].Transfer(c.t.Context(), "kv", c.nodes[i].Self().Name) })
}

func (c *tightCluster) awaitAside(i int) {
	c.t.Helper()
	eventually.True(c.t, "the replica stands aside", func() bool {
		s, err := c.nodes[i].LocalStatus("kv") // the node may not have opened its replica yet
		return err == nil && s.Machine.Aside
	})
}

// awaitWell waits until all replicas run with the same state, and checks that no node would have died.
func (c *tightCluster) awaitWell() {
	c.t.Helper()
	eventually.True(c.t, "all replicas are back", func() bool { time.Sleep(time.Second); return len(c.problems()) == 0 })
	for i, h := range c.heaps {
		if s := c.status(i); h.exceeded.Load() || h.used.Load() != c.heaps[0].used.Load() || s.Machine.Restarts != 0 {
			c.t.Errorf("n%d: over its limit: %t, holds %d bytes; %+v", i+1, h.exceeded.Load(), h.used.Load(), s.Machine)
		}
	}
}

// grow adds up to n values of 10 kB, and returns a command that deletes them.
func (c *tightCluster) grow(n int) (shrink []byte, err error) {
	var undo kv.Txn
	for i := 0; i < n && err == nil; i++ {
		undo.Then = append(undo.Then, kv.Delete(fmt.Sprint(i)))
		err = c.propose(kv.Put(fmt.Sprint(i), make([]byte, 10_000), 0))
		time.Sleep(100 * time.Millisecond)
	}
	return undo.Command(), err
}

func TestOneCrowdedNodeStopsNobody(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c := newTightCluster(t, name, 3, newKV)
		c.lead(2)
		c.short[2].Store(true)
		c.awaitAside(2)
		r, err := c.nodes[2].Propose(t.Context(), "kv", service.Command{Data: kv.Put("k", nil, 0)})
		c.must(err)
		for _, q := range []service.ReadQuery{{}, {Consistency: service.Stale}, {Consistency: service.Stale, After: r.Token}} {
			q.Data = kv.GetQuery("k")
			_, err := c.nodes[2].Query(t.Context(), "kv", q)
			c.must(err)
		}
		if n, err := c.nodes[2].WaitAfter(t.Context(), "kv", service.Token{Number: r.Token.Number - 1}); err != nil || n.Number < r.Token.Number {
			t.Errorf("a wait on that node: %d, %v", n.Number, err)
		}
		if got := c.problems(); !slices.Contains(got, "stands-aside") || slices.Contains(got, "no-room") {
			t.Errorf("problems: %v", got)
		}
		c.short[2].Store(false)
		c.awaitWell()
	})
}

func TestStateOutgrowsOneNode_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c := newTightCluster(t, name, 3, newKV)
		c.lead(0)
		c.heaps[2].limit.Store(1e6)
		time.Sleep(3 * time.Second)
		shrink, err := c.grow(200)
		c.must(err)
		_, err = c.nodes[0].TakeSnapshot(t.Context(), "kv")
		c.must(err)
		time.Sleep(time.Minute)
		join := c.rig.Cut([]string{"n3"}, []string{"n1", "n2"}) // now nobody tells it the state's size
		time.Sleep(10 * time.Second)
		join()
		time.Sleep(20 * time.Second)
		if s := c.status(2); s.Snapshot < c.status(0).Snapshot || c.heaps[2].machines.Load() != 1 {
			t.Errorf("the small node has started %d machines, and its snapshot is at %d", c.heaps[2].machines.Load(), s.Snapshot)
		}

		if runtime.GC(); c.heaps[2].newest.Load().Value() != nil {
			t.Error("the closed machine is still in memory")
		}

		// It is not short now, but has no room for the state. And it still votes.
		heal := c.rig.Cut([]string{"n2"}, []string{"n1", "n3"})
		_ = c.awaitPut(engine.ErrNoRoom)
		c.must(c.propose(shrink))
		c.awaitPut(nil)
		heal()
		c.awaitWell()
	})
}

func TestStateOutgrowsEqualNodes_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c := newTightCluster(t, name, 3, newKV)
		for _, h := range c.heaps {
			h.limit.Store(1e6)
		}
		time.Sleep(3 * time.Second)
		shrink, _ := c.grow(200)
		time.Sleep(30 * time.Second)
		if _, err := c.grow(1); !errors.Is(err, engine.ErrNoRoom) {
			t.Errorf("a put: %v", err)
		}
		c.must(c.propose(shrink))
		c.awaitPut(nil)
		c.awaitWell()
	})
}

func TestReplicaComesBackWhenTheLastMachineIsLost_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c := newTightCluster(t, name, 3, newKV)
		c.lead(2)
		for try := 0; try < 10 && !(c.status(0).Machine.Aside && c.status(1).Machine.Aside); try++ { // both must ask before the leader has heard of either
			for _, short := range []bool{false, true} {
				c.short[0].Store(short)
				c.short[1].Store(short)
				time.Sleep(23 * time.Second)
			}
		}
		c.awaitAside(0)
		c.awaitAside(1)
		c.rig.Stop(c.rig.Running()[2])
		eventually.NoError(t, "a delete", func() error { return c.propose(kv.Delete("probe")) })
	})
}

func TestLogInMemoryDoesNotOutgrowItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTightCluster(t, "vsr", 3, newKV)
		_, err := c.nodes[0].Ensure(t.Context(), service.GroupSpec{Name: "cache", Engine: "vsr", Durability: "memory", Machine: "builtin:kv", Replicas: 3})
		c.must(err)
		eventually.NoError(t, "transfer", func() error { return c.nodes[0].Transfer(t.Context(), "cache", "n1") })
		c.short[2].Store(true)
		time.Sleep(15 * time.Second)
		_, err = c.nodes[0].Propose(t.Context(), "cache", service.Command{Data: kv.Put("k", nil, 0)})
		if s, _ := c.nodes[2].LocalStatus("cache"); !errors.Is(err, engine.ErrNoRoom) || s.Machine.Aside {
			t.Errorf("a put: %v; the machine: %+v", err, s.Machine)
		}
	})
}

// endless takes memory for as long as it can read its snapshot.
type endless struct {
	*kv.Machine
	short func(bool)
}

func (m endless) Restore(ctx context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	m.short(true)
	defer m.short(false)
	for ; ctx.Err() == nil; time.Sleep(time.Second) {
		if _, err := r.Read(make([]byte, 1)); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func TestAttemptToComeBackIsGivenUp_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c *tightCluster
		var ended atomic.Int32
		c = newTightCluster(t, "vsr", 3, func() fsm.Machine {
			return endless{kv.New(), func(short bool) {
				if c.short[2].Store(short); !short {
					ended.Add(1)
				}
			}}
		})
		c.short[2].Store(true)
		c.awaitAside(2)
		_, err := c.grow(1)
		c.must(err)
		c.short[2].Store(false)
		time.Sleep(2 * time.Minute)
		if m, n := c.status(2).Machine, ended.Load(); n < 2 || n > 7 || !m.Aside || m.Restarts != 0 {
			t.Errorf("%d attempts have ended; the machine: %+v", n, m)
		}
	})
}
