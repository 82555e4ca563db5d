//go:build unix

package monitoring

//test:norace its tests start processes, which the race detector does not watch

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/planted/served"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

var long = flag.Bool("long", false, "cause the fault of each kind of alert, and wait until it fires")

// binary is the path of the diarchy program.
var binary string

func TestMain(m *testing.M) {
	served.IfAsked()
	flag.Parse()
	os.Exit(run(m))
}

func run(m *testing.M) int {
	dir, err := shorttemp.Mkdir("diarchy-monitoring-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	binary = filepath.Join(dir, "diarchy")
	if err := program.Diarchy(binary); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer receiveTraces()()
	return m.Run()
}

// groups configures one group on each engine.
const groups = `
group "on-raft" {
  engine  = "raft"
  machine = "builtin:kv"
}
group "on-vsr" {
  engine  = "vsr"
  machine = "builtin:kv"
}
`

// start starts three nodes and waits for the named groups. The function "blocks" returns the
// configuration blocks of a node; the first node is 0.
func start(t *testing.T, blocks func(node int) string, names ...string) *dev.Cluster {
	t.Helper()
	return startNodes(t, 3, blocks, names...)
}

func startNodes(t *testing.T, nodes int, blocks func(node int) string, names ...string) *dev.Cluster {
	t.Helper()
	cl, err := dev.NewCluster(dev.ClusterConfig{
		Binary: binary, Dir: t.TempDir(), Nodes: nodes, BlocksOf: blocks, AnyPorts: true, Faults: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cl.Panics(); err != nil {
			t.Error(err)
		}
		for _, n := range cl.Nodes {
			if t.Failed() {
				t.Logf("%s:\n%s", n.Log, n.LastLines(30))
			}
		}
		cl.Kill()
	})
	ctx := eventually.Context(t)
	if err := cl.Start(ctx); err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if _, err := cl.AwaitGroup(ctx, name, dev.AllRunning(3)); err != nil {
			t.Fatal(err)
		}
	}
	return cl
}

// tool returns the path of a program of Prometheus. If the program is missing, the test is
// skipped, but in CI it fails.
func tool(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil && os.Getenv("CI") == "" {
		t.Skipf("%v (Debian: prometheus)", err)
	} else if err != nil {
		t.Fatal(err)
	}
	return path
}

// server is a Prometheus that this test has started.
type server struct {
	t    *testing.T
	addr string
}

// prometheus starts Prometheus on a port of 127.0.0.1, with the given configuration and alert
// rules.
func prometheus(t *testing.T, config, rules string) *server {
	t.Helper()
	dir := t.TempDir()
	for name, text := range map[string]string{"prometheus.yml": config, "diarchy.rules.yml": rules} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	port, err := dev.Port(0, map[int]bool{})
	if err != nil {
		t.Fatal(err)
	}
	s := &server{t, dev.Loopback(port)}
	log := &strings.Builder{}
	cmd := exec.CommandContext(t.Context(), tool(t, "prometheus"), "--config.file="+filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+s.addr, "--log.level=warn")
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("Prometheus:\n%s", log)
		}
	})
	eventually.NoError(t, "Prometheus is ready", func() error {
		_, err := fetch(t.Context(), "http://"+s.addr+"/-/ready")
		return err
	})
	return s
}

func fetch(ctx context.Context, at string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, at, nil)
	if err != nil {
		return nil, err
	}
	answer, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %.300s", at, answer.Status, body)
	}
	return body, err
}

// query returns how many series a query gives.
func (s *server) query(expr string) (int, error) {
	body, err := fetch(s.t.Context(), "http://"+s.addr+"/api/v1/query?query="+url.QueryEscape(expr))
	if err != nil {
		return 0, err
	}
	var answer struct {
		Data struct{ Result []json.RawMessage }
	}
	err = json.Unmarshal(body, &answer)
	return len(answer.Data.Result), err
}

// awaitAlert waits until an alert fires that has the given name and labels, such as
// `group="orders"`.
func (s *server) awaitAlert(name string, labels ...string) {
	s.t.Helper()
	s.await(name+" fires", fmt.Sprintf(`ALERTS{alertname="Diarchy%s",alertstate="firing",%s}`, name, strings.Join(labels, ",")))
}

// await waits until a query has a result.
func (s *server) await(what, expr string) {
	s.t.Helper()
	eventually.NoError(s.t, what, func() error {
		n, err := s.query(expr)
		if err == nil && n == 0 {
			err = fmt.Errorf("no series: %s", expr)
		}
		return err
	})
}

// configFor returns a configuration with which Prometheus reads the nodes' metrics every second.
func configFor(cl *dev.Cluster) string {
	var targets []string
	for _, n := range cl.Nodes {
		targets = append(targets, n.ClientAddr())
	}
	return fmt.Sprintf(`global: {scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s}
rule_files: [diarchy.rules.yml]
scrape_configs:
  - job_name: diarchy
    static_configs: [{targets: [%s]}]
`, strings.Join(targets, ", "))
}

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
