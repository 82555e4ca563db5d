package cli

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// These are the measurements of docs/performance/operations.md.

var measure = flag.Bool("measure", false, "measure the continuous backup")

func measuredSite(t *testing.T) *continuousSite {
	if !*measure {
		t.Skip("runs only with -measure")
	}
	s := &continuousSite{t: t, dir: tempHere(t)}
	s.blocks, s.key = localS3(t, s.dir, &s.away)
	return s
}

// callers calls a function from many goroutines, with rising numbers, until it returns false.
func callers(count int, call func(int64) bool) (calls int64) {
	var next atomic.Int64
	var all sync.WaitGroup
	for range count {
		all.Go(func() {
			for call(next.Add(1)) {
			}
		})
	}
	all.Wait()
	return next.Load() - int64(count)
}

// writeRate writes 256 bytes, of which half are random, to each of 10,000 keys in turn.
func writeRate(t *testing.T, g *client.Group, turn time.Duration) float64 {
	ctx, cancel := context.WithTimeout(t.Context(), turn)
	defer cancel()
	noise := make([]byte, 32<<20)
	_, _ = rand.Read(noise) // never fails
	return float64(callers(512, func(i int64) bool {
		value := make([]byte, 256)
		copy(value[:128], noise[i*128%int64(len(noise)):])
		_, err := g.KV().Put(ctx, fmt.Sprint("key", i%10_000), value, 0)
		return err == nil
	})) / turn.Seconds()
}

func TestMeasureWriteRate(t *testing.T) {
	for _, engine := range engineNames() {
		t.Run(engine, func(t *testing.T) {
			with := measuredSite(t)
			without := &continuousSite{t: t, dir: with.dir}
			with.start("with", ordersGroup(engine))
			without.start("without", ordersGroup(engine))
			groups := []*client.Group{clientOf(t, with.cluster).Group("orders"), clientOf(t, without.cluster).Group("orders")}
			var rates [3][]float64
			for round := range 11 { // the first warms up
				var now [2]float64
				for _, i := range []int{round % 2, 1 - round%2} {
					now[i] = writeRate(t, groups[i], 4*time.Second)
				}
				for i, v := range []float64{now[0], now[1], now[0] / now[1]} {
					if round > 0 {
						rates[i] = append(rates[i], v)
					}
				}
			}
			median := func(v []float64) float64 { slices.Sort(v); return (v[4] + v[5]) / 2 }
			t.Logf("with %.0f/s, without %.0f/s, ratio %.3f of %.2f", median(rates[0]), median(rates[1]), median(rates[2]), rates[2])
			t.Log(must(t, "backup", "list", "-c", with.firstNode, "--continuous"))
		})
	}
}

func TestMeasureRestoreMemory(t *testing.T) {
	for _, accounts := range []int64{20_000, 200_000} {
		t.Run(fmt.Sprint(accounts), func(t *testing.T) {
			s := measuredSite(t)
			s.blocks += bankPlugin(t, s.dir)
			start := func(groups string) *dev.Cluster {
				cl := newAgents(t, dev.ClusterConfig{Binary: binary, Dir: tempHere(t), Nodes: 1, Blocks: s.blocks + groups, AnyPorts: true})
				if err := cl.Start(eventually.Context(t)); err != nil {
					t.Fatal(err)
				}
				return cl
			}
			old := start(strings.NewReplacer("builtin:kv", "plugin:bank", "= 3", "= 1").Replace(ordersGroup("vsr")))
			g := clientOf(t, old).Group("orders")
			callers(256, func(i int64) bool {
				noise := make([]byte, 490)
				_, _ = rand.Read(noise) // never fails
				_, err := g.Propose(t.Context(), fmt.Appendf(nil, `{"account":"%09d%x","amount":1}`, i, noise))
				return err == nil && i < accounts
			})
			s.firstNode, s.address = old.Nodes[0].Config, old.Nodes[0].ClientAddr()
			s.awaitCommands(map[string]uint64{"orders": uint64(accounts), "system": 1})
			if err := old.Close(eventually.Context(t)); err != nil {
				t.Fatal(err)
			}
			n, began := start("").Nodes[0], time.Now()
			cmd := exec.CommandContext(t.Context(), binary, "backup", "restore", "-c", n.Config, "--addr", n.ClientAddr(), "-i", s.key, "--until", "latest")
			cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			var peak string // its rusage would include this process
			for now := peakOf(cmd.Process.Pid); now != ""; now = peakOf(cmd.Process.Pid) {
				peak = now
				time.Sleep(20 * time.Millisecond)
			}
			if err := cmd.Wait(); err != nil {
				t.Fatal(err)
			}
			t.Logf("%v, command %s, node %s", time.Since(began), peak, peakOf(n.Process().PID()))
		})
	}
}

// peakOf returns the most memory that a process has had, or "" if it has ended.
func peakOf(pid int) string {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	return string(regexp.MustCompile(`VmHWM.*`).Find(status))
}
