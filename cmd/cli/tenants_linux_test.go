package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/footprint"
)

func TestTenantsPage_long_python(t *testing.T) {
	before, after, found := strings.Cut(manualPage(t, "developing/tenants"), "limit 1000")
	if !found {
		t.Fatal("the query of transfers has no limit")
	}
	newReader(t, "python").follow(before + "limit 2" + after) // so that --reconcile needs several pages
}

// BenchmarkTenants has the figures of docs/performance/state-machines.md. It creates groups of the projects of 'plugin new' on three
// nodes, and reports what one more replica takes. It needs the interpreters, and Node 24.16 for SQLite.
func BenchmarkTenants(b *testing.B) {
	for _, language := range []string{"go", "python", "typescript"} {
		for _, state := range []string{"memory", "sql"} {
			b.Run(language+"/"+state, func(b *testing.B) { measureTenants(b, language, state) })
		}
	}
}

func measureTenants(b *testing.B, language, state string) {
	const tenants, replicas = 3, 3 // on each engine
	check := func(err error) {
		if b.Helper(); err != nil {
			b.Fatal(err)
		}
	}
	dir, err := shorttemp.Mkdir("tenants")
	check(err)
	defer os.RemoveAll(dir)
	sh := func(format string, args ...any) {
		if out, err := shell(dir, fmt.Sprintf(format, args...)).CombinedOutput(); err != nil {
			b.Fatalf("%v: %s", err, out)
		}
	}
	sh(`ssh-keygen -q -t ed25519 -N '' -f key && echo "shop $(cat key.pub)" > signers`)
	sh("diarchy plugin new shop --lang %s --state %s", language, state)
	settings := fmt.Sprintf("signers_file = %q", dir+"/signers")
	if language == "typescript" {
		modules, _ := filepath.Abs("../../sdks/typescript/node_modules")
		sh("ln -s %q node_modules && mkdir shop/node_modules && ln -s ../diarchy shop/node_modules/diarchy", modules)
		node, err := exec.LookPath("node")
		check(err)
		settings += fmt.Sprintf("\nnode = %q", node)
	}
	nodes, err := dev.NewCluster(dev.ClusterConfig{
		Binary: binary, Dir: dir, Nodes: replicas, AnyPorts: true, OwnTimeouts: true, Blocks: "deploy {\n" + settings + "\n}\n",
	})
	check(err)
	defer nodes.Kill()
	ctx, cancel := context.WithTimeout(b.Context(), 10*time.Minute)
	defer cancel()
	check(nodes.Start(ctx))
	sh("diarchy deploy shop --group template --key key --addr %s", nodes.Nodes[0].ClientAddr())
	c, err := client.New(client.Config{Addresses: nodes.ClientAddrs()})
	check(err)
	defer c.Close()

	query := `{"stock":{"item":"apples"}}`
	signUp := func(name, engine string) time.Duration {
		began := time.Now()
		_, err := c.CreateGroupFrom(ctx, "template", &pb.GroupSpec{Name: name, Engine: engine})
		check(err)
		_, err = c.Group(name).Propose(ctx, []byte(addApple))
		took := time.Since(began)
		_, queryErr := c.Group(name).Query(ctx, []byte(query), client.ReadOptions{})
		check(errors.Join(err, queryErr))
		return took
	}
	before := idleCost(nodes)
	for _, engine := range []string{"raft", "vsr"} {
		var times []time.Duration
		for i := range tenants {
			times = append(times, signUp(fmt.Sprint(engine, i), engine))
		}
		slices.Sort(times)
		b.ReportMetric(times[tenants/2].Seconds(), "s/sign-up-"+engine)
	}
	for unit, after := range idleCost(nodes) {
		b.ReportMetric((after-before[unit])/(2*tenants*replicas), unit+"/replica")
	}
	b.ReportMetric(0, "ns/op")
}

// idleCost returns what the nodes and their machines take, by unit. Memory is their proportional set size.
func idleCost(c *dev.Cluster) map[string]float64 {
	const settle, idle = 4 * time.Second, 6 * time.Second
	time.Sleep(settle)
	var processes footprint.Processes
	var dirs []string
	for _, n := range c.Nodes {
		processes, dirs = append(processes, footprint.Family(n.Process().PID())...), append(dirs, n.DataDir)
	}
	nanos := -processes.Sum("task/*/schedstat", `^(\d+)`)
	time.Sleep(idle)
	nanos += processes.Sum("task/*/schedstat", `^(\d+)`)
	return map[string]float64{
		"processes": float64(len(processes)), "%-core": 100 * nanos / float64(idle),
		"MiB-memory": processes.Sum("smaps_rollup", `(?m)^Pss: +(\d+)`) / 1024, "MiB-disk": footprint.DiskMiB(dirs...),
	}
}
