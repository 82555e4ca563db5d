//go:build unix

package monitoring

import (
	"encoding/json"
	"maps"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/promises"
)

// TestMonitoring tests the metrics of a cluster, then the dashboard and an alert.
func TestMonitoring(t *testing.T) {
	t.Parallel()
	// Spans and metrics depend on who leads, so a busy computer must cause no election.
	steady := strings.NewReplacer(
		`= "raft"`, `= "raft"`+"\n"+`options = { heartbeat = "3s", election = "3s" }`,
		`= "vsr"`, `= "vsr"`+"\n"+`options = { suspect_after = "3s" }`).Replace(groups)
	cl := start(t, func(int) string { return steady }, "on-raft", "on-vsr")
	write(t, cl, "on-raft", "on-vsr")
	t.Run("names", func(t *testing.T) { testNames(t, cl) })
	t.Run("traces", func(t *testing.T) { testTraces(t, cl) })
	t.Run("dashboard", func(t *testing.T) { testDashboard(t, cl) })
}

// write executes a command in each group.
func write(t *testing.T, cl *dev.Cluster, groups ...string) {
	t.Helper()
	c, err := client.New(client.Config{Addresses: []string{cl.Nodes[0].ClientAddr()}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for _, g := range groups {
		if _, err := c.Group(g).KV().Put(t.Context(), "key", []byte("value"), 0); err != nil {
			t.Fatal(err)
		}
	}
}

// promised matches the metrics that every cluster has after a command. Most other metrics of
// HashiCorp's libraries appear only after special events, such as an election.
var promised = regexp.MustCompile(`^(diarchy_|raft_(apply$|commit|fsm_apply|fsm_enqueue|leader_dispatch|net_|replication_appendEntries_|rpc_appendEntries))`)

// testNames checks all metrics against Prometheus' rules, and against the released metrics.
func testNames(t *testing.T, cl *dev.Cluster) {
	families := map[string]*family{}
	for _, n := range cl.Nodes { // some metrics exist only on a leader
		for name, f := range gather(t, n) {
			if families[name] == nil {
				families[name] = f
			}
			maps.Copy(families[name].labels, f.labels)
		}
	}
	var lines []string
	for name, f := range families {
		if !promised.MatchString(name) || name == "diarchy_group_problem" { // it has series only while a group has a problem
			continue
		}
		lines = append(lines, name+" is a "+f.kind)
		for l := range f.labels {
			lines = append(lines, name+" has the label "+l)
		}
		if strings.HasPrefix(name, "raft_") { // HashiCorp's names break the rules
			continue
		}
		problems, err := promlint.New(strings.NewReader(f.text.String())).Lint()
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range problems {
			t.Errorf("%s: %s", p.Metric, p.Text)
		}
	}
	promises.Keep(t, "metrics", lines)
}

// family is a metric with all its series.
type family struct {
	kind, help string
	labels     map[string]bool
	text       strings.Builder
}

// gather returns a node's metrics by name.
func gather(t *testing.T, n *dev.Node) map[string]*family {
	t.Helper()
	body, err := fetch(t.Context(), "http://"+n.ClientAddr()+"/metrics")
	if err != nil {
		t.Fatal(err)
	}
	families := map[string]*family{}
	var f *family
	for line := range strings.Lines(string(body)) {
		switch words := strings.SplitN(strings.TrimSpace(line), " ", 4); {
		case words[0] == "#" && words[1] == "HELP": // the first line of a metric
			f = &family{help: words[3], labels: map[string]bool{}}
			families[words[2]] = f
		case words[0] == "#":
			f.kind = words[3]
		default:
			for _, l := range regexp.MustCompile(`[{,](\w+)="`).FindAllStringSubmatch(line, -1) {
				f.labels[l[1]] = true
			}
		}
		f.text.WriteString(line)
	}
	return families
}

// variables has the values of the dashboard's variables.
var variables = strings.NewReplacer("$job", "diarchy", "$instance", ".*", "$group", ".*", "$__rate_interval", "10s")

// testDashboard lets a real Prometheus answer every query of the dashboard. Then it kills a
// node, and waits for the alert.
func testDashboard(t *testing.T, cl *dev.Cluster) {
	s := prometheus(t, configFor(cl), soon(t))
	var dashboard struct {
		Templating struct{ List []struct{ Definition string } }
		Panels     []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal([]byte(read(t, "dashboard.json")), &dashboard); err != nil {
		t.Fatal(err)
	}
	for _, v := range dashboard.Templating.List {
		if series, _, ok := strings.Cut(strings.TrimPrefix(v.Definition, "label_values("), ", "); ok {
			s.await("the choices for a variable", variables.Replace(series))
		}
	}
	asked := 0
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			if runtime.GOOS != "linux" && strings.Contains(target.Expr, "process_") {
				continue // only Linux has all the metrics of a process
			}
			asked++
			s.await("panel "+p.Title, variables.Replace(target.Expr))
		}
	}
	if asked < 30 {
		t.Errorf("the dashboard has only %d queries", asked)
	}
	cl.Nodes[2].Process().Kill()
	s.awaitAlert("NodeDown")
}

// TestRules_extended runs the tests of the alert rules, and checks the example configuration. Each alert
// needs a test, a fault in alerts_test.go that causes the alert, and a link to a runbook that
// names it.
func TestRules_extended(t *testing.T) {
	t.Parallel()
	promtool := tool(t, "promtool")
	for _, args := range [][]string{{"test", "rules", "diarchy.rules.test.yml"}, {"check", "config", "--syntax-only", "prometheus.yml", "prometheus-kubernetes.yml"}} {
		if out, err := exec.CommandContext(t.Context(), promtool, args...).CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
		}
	}
	rules, tests, faults := read(t, "diarchy.rules.yml"), read(t, "diarchy.rules.test.yml"), read(t, "alerts_test.go")
	for _, alert := range strings.Split(rules, "- alert: ")[1:] {
		name, _, _ := strings.Cut(alert, "\n")
		if !strings.Contains(tests, `alertname="`+name+`"`) {
			t.Errorf("%s has no test in diarchy.rules.test.yml", name)
		}
		if !strings.Contains(faults, `awaitAlert("`+strings.TrimPrefix(name, "Diarchy")+`"`) {
			t.Errorf("alerts_test.go does not cause the fault that %s reports", name)
		}
		link := regexp.MustCompile(`docs/runbooks/\S+\.md`).FindString(alert)
		if link == "" || !strings.Contains(read(t, "../../"+link), "`"+name+"`") {
			t.Errorf("%s links to no runbook that names it: %q", name, link)
		}
	}
}

// soon returns the alert rules with shorter times, so that alerts fire within seconds.
func soon(t *testing.T) string {
	rules := regexp.MustCompile(`for: \w+`).ReplaceAllString(read(t, "diarchy.rules.yml"), "for: 1s")
	return regexp.MustCompile(`\[\d+m\]`).ReplaceAllString(rules, "[10s]")
}
