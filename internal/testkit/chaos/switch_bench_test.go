//go:build unix

package chaos

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/lab/dev"
)

const switchClients = 64

// BenchmarkSwitch measures what a switch of engines costs clients, each of which waits for one write after
// the other. The round trip is between the nodes. Run it with -benchtime 1x; -times is the number of switches
// in each direction. The large state needs 10 GB of memory, and as much in TMPDIR.
//
//   - pause: the longest time in which no client gets an answer, from the request until the switch is finished.
//   - write: the longest wait of one client in that time.
//   - calm-pause, calm-write: the same in an equally long time afterwards, with the snapshots that the load causes.
//   - transfer-pause: the pause for a planned change of leader, on the new engine.
//   - switch: the time until the switch is finished.
func BenchmarkSwitch(b *testing.B) {
	for _, state := range []struct {
		name  string
		bytes int
	}{{"1KiB", 1 << 10}, {"1GiB", 1 << 30}} {
		b.Run("state="+state.name, func(b *testing.B) {
			cluster, g := clusterWithState(b, state.bytes)
			for _, rtt := range []time.Duration{0, 20 * time.Millisecond} {
				b.Run(fmt.Sprint("rtt=", rtt), func(b *testing.B) {
					if err := cluster.SlowNetwork(rtt/2, 0, 0); err != nil {
						b.Fatal(err)
					}
					measureSwitches(b, cluster, g)
				})
			}
		})
	}
}

func clusterWithState(b *testing.B, bytes int) (*dev.Cluster, *client.Group) {
	dir := filepath.Join(b.TempDir(), "c")
	cluster, err := dev.NewCluster(dev.ClusterConfig{Binary: binary, Dir: dir, Nodes: size, AnyPorts: true, OwnTimeouts: true, Faults: true})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(cluster.Kill)
	if err := cluster.Start(b.Context()); err != nil {
		b.Fatal(err)
	}
	g := groupOn(b, cluster, group, "raft")
	value := make([]byte, min(bytes, 512<<10))
	for i := range bytes / len(value) {
		if _, err := g.KV().Put(b.Context(), fmt.Sprint("state/", i), value, 0); err != nil {
			b.Fatal(err)
		}
	}
	return cluster, g
}

func measureSwitches(b *testing.B, cluster *dev.Cluster, g *client.Group) {
	w := startWriting(b, cluster)
	time.Sleep(time.Second) // the clients connect
	costs := map[string][]time.Duration{}
	for i := range 2 * rounds(5, 5) {
		to := []string{"vsr", "raft"}[i%2]
		took, pause, write := w.during(b, func() error {
			_, err := g.SwitchEngine(b.Context(), client.SwitchOptions{Engine: to, Wait: true})
			return err
		})
		_, calmPause, calmWrite := w.during(b, func() error { time.Sleep(took); return nil })
		_, transferPause, _ := w.during(b, func() error { return g.Transfer(b.Context(), "") })
		for what, d := range map[string]time.Duration{
			"pause": pause, "write": write, "calm-pause": calmPause, "calm-write": calmWrite, "transfer-pause": transferPause, "switch": took,
		} {
			costs["to-"+to+"-"+what] = append(costs["to-"+to+"-"+what], d)
		}
	}
	w.end()
	for what, all := range costs {
		slices.Sort(all)
		b.ReportMetric(all[len(all)/2].Seconds()*1000, what+"-p50-ms")
		b.ReportMetric(all[len(all)-1].Seconds()*1000, what+"-max-ms")
	}
	b.ReportMetric(float64(len(w.errs)), "errors")
	b.ReportMetric(0, "ns/op")
	for _, err := range w.errs[:min(5, len(w.errs))] {
		b.Log("a client got:", err)
	}
}

// writing is the clients of BenchmarkSwitch.
type writing struct {
	end func()

	mu     sync.Mutex
	writes []span // in the order of their answers
	errs   []error
}

func startWriting(b *testing.B, cluster *dev.Cluster) *writing {
	var addresses []string
	for _, n := range cluster.Nodes {
		addresses = append(addresses, n.ClientAddr())
	}
	var all sync.WaitGroup
	running, stop := context.WithCancel(context.Background())
	w := &writing{end: func() { stop(); all.Wait() }}
	b.Cleanup(w.end)
	for i := range switchClients {
		c, err := client.New(client.Config{Addresses: addresses})
		if err != nil {
			b.Fatal(err)
		}
		all.Go(func() {
			defer c.Close()
			for running.Err() == nil {
				w.put(c.Group(group).KV(), strconv.Itoa(i))
			}
		})
	}
	return w
}

func (w *writing) put(kv client.KV, key string) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	begun := time.Now()
	_, err := kv.Put(ctx, key, nil, 0)
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.errs = append(w.errs, err)
	} else {
		w.writes = append(w.writes, span{begun, time.Now()})
	}
}

// during returns how long a step takes, and the results of "longest" for it.
func (w *writing) during(b *testing.B, step func() error) (took, pause, write time.Duration) {
	began := time.Now()
	if err := step(); err != nil {
		b.Fatal(err)
	}
	took = time.Since(began)
	time.Sleep(500 * time.Millisecond) // an old engine is removed, and the last waits end
	pause, write = w.longest(began, time.Now())
	return took, pause, write
}

// longest returns the longest time without an answer, and the longest write, among those that end in a span.
func (w *writing) longest(from, to time.Time) (pause, write time.Duration) {
	w.mu.Lock()
	all := w.writes
	w.mu.Unlock()
	first, _ := slices.BinarySearchFunc(all, from, func(s span, t time.Time) int { return s.acked.Compare(t) })
	last := from
	for _, s := range all[first:] {
		if s.acked.After(to) {
			break
		}
		pause, write, last = max(pause, s.acked.Sub(last)), max(write, s.acked.Sub(s.begun)), s.acked
	}
	return max(pause, to.Sub(last)), write
}
