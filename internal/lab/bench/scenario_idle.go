package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/lab/cputime"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
)

// IdleGroups starts n groups on three nodes in this process. BENCH_GROUPS overrides n. IdleGroups
// prints how long the nodes take to create the groups, and the cost of the idle groups: CPU time, heap
// and stacks, goroutines, disk space, and the times of the method "restart".
func IdleGroups(b *testing.B, e Engine, n int, options map[string]string) {
	n = envInt(b, "BENCH_GROUPS", n)
	for range b.N {
		before := footprint()
		begun := time.Now()
		g := startIdle(b, e, n, options)
		started := time.Since(begun)
		g.settle()
		mine := footprint()
		runtime.GC()
		const length = 10 * time.Second
		cpu := g.cpu(length)
		disk, err := bytesIn(g.dir)
		if err != nil {
			b.Fatal(err)
		}
		r := g.restart(e)
		perReplica := float64(mine.bytes-before.bytes) / float64(n*replicas)
		printResult("%d idle groups on each of three nodes in one process, %s: created in %s; %.1f %% of one processor, so %.2f %% a node; %.0f bytes of heap and stacks a group on a node, %.1f goroutines; %.2f MiB on disk; a node stops, and its %d leaders are replaced in %s; it starts its replicas again in %s",
			n, e, started.Round(10*time.Millisecond), cpu*100, cpu*100/replicas, perReplica, float64(mine.goroutines-before.goroutines)/float64(n*replicas), float64(disk)/float64(n*replicas)/mib, r.leaders, r.replaced.Round(10*time.Millisecond), r.started.Round(10*time.Millisecond))
		b.ReportMetric(cpu*100/replicas, "%cpu/node")
		b.ReportMetric(perReplica, "B/group")
	}
}

type idleGroups struct {
	b       *testing.B
	dir     string
	mu      sync.Mutex
	engines []engine.Engine
	configs []engine.Config // of the engines
}

// startIdle starts the groups. They stop when the benchmark ends.
func startIdle(b *testing.B, e Engine, n int, options map[string]string) *idleGroups {
	b.Helper()
	g := &idleGroups{b: b, dir: b.TempDir()}
	members, streams := Connect(b, replicas)
	b.Cleanup(g.close)
	var wg sync.WaitGroup
	room := make(chan struct{}, openAtOnce)
	for i := range n {
		group := engine.GroupIdentity{Name: fmt.Sprintf("idle-%d", i)}
		binary.BigEndian.PutUint64(group.ID[:], uint64(i+1))
		for k, m := range members {
			room <- struct{}{}
			wg.Go(func() {
				g.open(e, engine.Config{Group: group, Self: m.ID, Bootstrap: members, Streams: streams[k], Options: options})
				<-room
			})
		}
	}
	wg.Wait()
	return g
}

// openAtOnce is the number of replicas that start concurrently. It is high enough to keep
// the disk busy, and low enough for the replicas of a group to start at about the same
// time.
const openAtOnce = 24

// open starts one replica. The argument needs only the settings in which the replicas differ:
// open sets the others.
func (g *idleGroups) open(e Engine, c engine.Config) {
	c.Cluster, c.Durability, c.Dir, c.Host = testnet.Cluster, e.Durability, filepath.Join(g.dir, string(c.Self), c.Group.Name), newHost(newCalls(), DropCommands)
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		g.b.Error(err)
		return
	}
	engine, err := e.Driver.New(context.Background(), c)
	if err != nil {
		g.b.Error(fmt.Errorf("start %s of %s: %w", c.Group.Name, c.Self, err))
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.engines, g.configs = append(g.engines, engine), append(g.configs, c)
}

// restarted is what the method "restart" has measured.
type restarted struct {
	leaders  int           // groups that the node has led
	replaced time.Duration // until all other replicas know a new leader
	started  time.Duration // until the node has opened its replicas, and each knows its leader
}

// restart stops the replicas of the first node, and starts them again.
func (g *idleGroups) restart(e Engine) (r restarted) {
	engines, configs := g.engines, g.configs
	g.engines, g.configs = nil, nil
	stopped := &idleGroups{b: g.b}
	var again []engine.Config
	for i, was := range engines {
		if configs[i].Self == nodeID(0) {
			stopped.engines, again = append(stopped.engines, was), append(again, configs[i])
			if was.Status().Role == engine.RoleLeader {
				r.leaders++
			}
		} else {
			g.engines, g.configs = append(g.engines, was), append(g.configs, configs[i])
		}
	}
	r.replaced = timed(func() {
		stopped.close()
		g.awaitLeaders(nodeID(0))
	})
	g.settle()
	r.started = timed(func() {
		var wg sync.WaitGroup
		room := make(chan struct{}, openAtOnce)
		for _, c := range again {
			room <- struct{}{}
			wg.Go(func() {
				g.open(e, c)
				<-room
			})
		}
		wg.Wait()
		g.awaitLeaders("")
	})
	return r
}

func (g *idleGroups) close() {
	var wg sync.WaitGroup
	for _, e := range g.engines {
		wg.Go(func() {
			if err := e.Close(context.Background()); err != nil {
				g.b.Error(err)
			}
		})
	}
	wg.Wait()
}

// settle waits until every group has a leader, and then a little longer.
func (g *idleGroups) settle() {
	g.awaitLeaders("")
	time.Sleep(2 * time.Second)
}

// awaitLeaders waits until every replica knows a leader that is not on the given node.
func (g *idleGroups) awaitLeaders(not engine.NodeID) {
	for _, e := range g.engines {
		for limit := time.Now().Add(waitMax); ; time.Sleep(10 * time.Millisecond) {
			if leader := e.Status().Leader; leader != "" && leader != not {
				break
			}
			if time.Now().After(limit) {
				g.b.Fatal("a group has no leader")
			}
		}
	}
}

// cpu returns how many processors this process uses on average, measured over the given
// time.
func (g *idleGroups) cpu(length time.Duration) float64 {
	begin, err := cputime.Used()
	if err != nil {
		g.b.Fatal(err)
	}
	start := time.Now()
	time.Sleep(length)
	end, _ := cputime.Used()
	return (end - begin).Seconds() / time.Since(start).Seconds()
}

type foot struct {
	bytes      int64
	goroutines int
}

func footprint() foot {
	runtime.GC()
	runtime.GC() // a second time, because finalizers and pools keep objects for one cycle
	return foot{
		int64(sample("/memory/classes/heap/objects:bytes") + sample("/memory/classes/heap/stacks:bytes")), runtime.NumGoroutine(),
	}
}

// bytesIn returns the total size of the files below a directory.
func bytesIn(dir string) (n int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err == nil {
			n += info.Size()
		}
		return err
	})
	return n, err
}
