//go:build unix

package chaos

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// BenchmarkShares measures what two groups on the same three agents cost each other. It reports
// writes a second. Run it with -benchtime 1x, and with TMPDIR on a real disk.
func BenchmarkShares(b *testing.B) {
	for _, first := range strings.Split(*engines, ",") {
		for _, second := range strings.Split(*engines, ",") {
			b.Run("heavy="+first+"/other="+second, func(b *testing.B) { measureShares(b, first, second) })
		}
	}
}

func measureShares(b *testing.B, heavyEngine, otherEngine string) {
	cluster, err := dev.NewCluster(dev.ClusterConfig{Binary: binary, Dir: filepath.Join(b.TempDir(), "c"), Nodes: size, AnyPorts: true, OwnTimeouts: true})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(cluster.Kill)
	if err := cluster.Start(b.Context()); err != nil {
		b.Fatal(err)
	}
	first, second := groupOn(b, cluster, "heavy", heavyEngine), groupOn(b, cluster, "other", otherEngine)
	heavy := writers{group: first, name: "heavy", count: 32, bytes: 1_000_000}
	quiet := writers{group: second, name: "quiet", count: 1, bytes: 256}
	run := func(name, secondLeader string, all ...writers) {
		b.Run(name, func(b *testing.B) {
			eventually.NoError(b, "the leaders are in place", func() error { return first.Transfer(b.Context(), "n1") })
			eventually.NoError(b, "the leaders are in place", func() error { return second.Transfer(b.Context(), secondLeader) })
			var running sync.WaitGroup
			for _, w := range all {
				running.Go(func() { w.measure(b) })
			}
			running.Wait()
			b.ReportMetric(0, "ns/op")
		})
	}
	run("quiet-alone", "n1", quiet)
	run("heavy-alone", "n1", heavy)
	run("same-leader", "n1", heavy, quiet)
	run("two-leaders", "n2", heavy, quiet)
	run("nearly-idle", "n2", heavy, writers{group: second, name: "idle", count: 1, bytes: 256, pause: time.Second})
	run("both-heavy", "n2", heavy, writers{group: second, name: "other", count: 32, bytes: 1_000_000})
}

// groupOn creates a group, and returns it with a client of its own.
func groupOn(b *testing.B, cluster *dev.Cluster, name, engine string) *client.Group {
	c, err := client.New(client.Config{Addresses: []string{cluster.Nodes[0].ClientAddr()}})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = c.Close() })
	eventually.NoError(b, "the group is created", func() error {
		_, err := c.CreateGroup(b.Context(), &pb.GroupSpec{Name: name, Engine: engine})
		return err
	})
	return c.Group(name)
}

// writers each put a key of their own again and again, and wait for each answer.
type writers struct {
	group        *client.Group
	name         string
	count, bytes int
	pause        time.Duration
}

// measure reports the writes that end within two seconds, after a second to warm up.
func (w writers) measure(b *testing.B) {
	const warmUp, measured = time.Second, 2 * time.Second
	from := time.Now().Add(warmUp)
	to := from.Add(measured)
	var mu sync.Mutex
	var took []time.Duration
	var running sync.WaitGroup
	ctx, cancel := context.WithTimeout(b.Context(), patience)
	defer cancel()
	for i := range w.count {
		running.Go(func() {
			value := make([]byte, w.bytes)
			for began := time.Now(); began.Before(to); began = time.Now() {
				if _, err := w.group.KV().Put(ctx, strconv.Itoa(i), value, 0); err != nil {
					b.Error(err)
					return
				}
				if now := time.Now(); now.After(from) && now.Before(to) {
					mu.Lock()
					took = append(took, now.Sub(began))
					mu.Unlock()
				}
				time.Sleep(w.pause)
			}
		})
	}
	running.Wait()
	reporting.Lock()
	defer reporting.Unlock()
	b.ReportMetric(float64(len(took))/measured.Seconds(), w.name+"/s")
	if slices.Sort(took); w.name == "quiet" && len(took) > 0 {
		for _, p := range []int{50, 99} {
			b.ReportMetric(took[len(took)*p/100].Seconds()*1000, fmt.Sprintf("p%d-ms", p))
		}
	}
}

// reporting guards testing.B.ReportMetric, which is not safe for concurrent use.
var reporting sync.Mutex
