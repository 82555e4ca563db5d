package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/lab/dev"
)

func TestTenantsPage_long_python(t *testing.T) {
	newReader(t, "python").follow(manual(t, "developing/tenants"))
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
	var pids []int
	for _, n := range c.Nodes {
		pids = append(pids, withDescendants(n.Process().PID())...)
	}
	sum := func(file, pattern string) (total float64) {
		for _, pid := range pids {
			for _, text := range readProc(pid, file) {
				if m := regexp.MustCompile(pattern).FindStringSubmatch(text); m != nil {
					n, _ := strconv.ParseFloat(m[1], 64)
					total += n
				}
			}
		}
		return total
	}
	nanos := -sum("task/*/schedstat", `^(\d+)`)
	time.Sleep(idle)
	nanos += sum("task/*/schedstat", `^(\d+)`)
	blocks := map[uint64]int64{} // by inode
	for _, n := range c.Nodes {
		_ = filepath.Walk(n.DataDir, func(_ string, info fs.FileInfo, err error) error {
			if err == nil {
				s := info.Sys().(*syscall.Stat_t)
				blocks[s.Ino] = s.Blocks
			}
			return nil
		})
	}
	cost := map[string]float64{
		"processes": float64(len(pids)), "MiB-memory": sum("smaps_rollup", `(?m)^Pss: +(\d+)`) / 1024, "%-core": 100 * nanos / float64(idle),
	}
	for _, n := range blocks {
		cost["MiB-disk"] += float64(n) / 2048
	}
	return cost
}

// readProc leaves out the files of threads that have ended.
func readProc(pid int, pattern string) (texts []string) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/%s", pid, pattern))
	for _, file := range files {
		if text, err := os.ReadFile(file); err == nil {
			texts = append(texts, string(text))
		}
	}
	return texts
}

func withDescendants(pid int) []int {
	all := []int{pid}
	for field := range strings.FieldsSeq(strings.Join(readProc(pid, "task/*/children"), " ")) {
		child, _ := strconv.Atoi(field)
		all = append(all, withDescendants(child)...)
	}
	return all
}
