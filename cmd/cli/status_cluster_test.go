package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
)

// expectExit runs a command line in this process, and checks its exit code and a part of its output.
func expectExit(t *testing.T, code int, text string, args ...string) {
	t.Helper()
	var out bytes.Buffer
	if got := run(args, stdio{out: &out, err: &out}); got != code || !strings.Contains(out.String(), text) {
		t.Errorf("%q: exit %d, want %d and %q:\n%s", args, got, code, text, &out)
	}
}

// judged is a node with a fixed judgement. Without a cluster in it, the node has none.
type judged struct {
	service.Service
	health  service.ClusterHealth
	unready map[service.Question][]string
	// first has judgements that it gives once each, before the fixed one.
	first chan service.ClusterHealth
}

func (j judged) Unready(_ context.Context, q service.Question) []string { return j.unready[q] }

func (j judged) ClusterHealth(context.Context) (service.ClusterHealth, error) {
	select {
	case h := <-j.first:
		return h, nil
	default:
		return j.health, nil
	}
}

func (j judged) Self() service.NodeInfo {
	self := j.Service.Self()
	self.Cluster = j.health.Cluster
	return self
}

func (j judged) GroupStatus(ctx context.Context, group string) (service.GroupStatus, error) {
	st, err := j.Service.GroupStatus(ctx, group)
	st.Health = j.health.Groups[len(j.health.Groups)-1].Health
	st.Problems = []string{st.Health.Problems[0].Text}
	st.Replicas[0].Condition, st.Replicas[0].CatchUp = service.Behind, 40e9
	return st, err
}

// serve returns the node's address.
func (j judged) serve(t *testing.T) string {
	j.Service = servertest.New(t, 1).Node(0)
	s, err := server.New(server.Config{Service: j, AdminToken: "right"})
	if err != nil {
		t.Fatal(err)
	}
	web := httptest.NewUnstartedServer(s)
	web.Config.Protocols = new(http.Protocols)
	web.Config.Protocols.SetHTTP1(true)
	web.Config.Protocols.SetUnencryptedHTTP2(true)
	web.Start()
	t.Cleanup(func() {
		web.Close()
		if err := s.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return web.Listener.Addr().String()
}

// clusterOf returns a cluster whose last groups each have a problem. The very last one has stopped.
func clusterOf(groups, ill int) service.ClusterHealth {
	h := service.ClusterHealth{Cluster: engine.UUID{1}, Level: 3, Well: ill == 0, Nodes: []service.NodeHealth{{Name: "n1", Reachable: true}}}
	for i := range groups {
		g := service.GroupSummary{Name: fmt.Sprintf("g%03d", i), Health: service.GroupHealth{Serves: true, Voters: 3, Working: 3, Wanted: 3, Survives: 1}}
		if i >= groups-ill {
			p := service.Problem{Name: "x", Severity: service.Warning, Groups: []string{g.Name}, Text: "it\nhurts", Command: "diarchy mend " + g.Name}
			g.Health.Working, g.Health.Survives = 2, 0
			if i == groups-1 {
				p.Severity, g.Health.Serves = service.Critical, false
			}
			g.Health.Problems, g.Replicas = []service.Problem{p}, []service.ReplicaSummary{{Name: "n2", Condition: service.DiskHangs}}
			h.Problems, h.Nodes[0].NeededBy = append([]service.Problem{p}, h.Problems...), append(h.Nodes[0].NeededBy, g.Name)
		}
		h.Groups = append(h.Groups, g)
	}
	return h
}

func TestClusterFitsOnOneScreen(t *testing.T) {
	for _, c := range []struct {
		groups, ill int
		want        []string // in this order
	}{
		{2, 0, []string{"All is well: 1 node, 2 groups", "yes", "g000", "3 of 3", "1 voter", "g001"}},
		{2, 1, []string{"1 problem:", "critical  [x] g001: it hurts", "$ diarchy mend g001", "diarchy explain x", "no: needed by g001", "g001", "unavailable", "n2 disk hangs", "g000"}},
		{1000, 0, []string{"All is well", "1000 groups without a problem"}},
		{1000, 900, []string{"900 problems", "and 894 more", "g102 and 897 more", "g999", "g100", "0 voters", "and 890 more with problems", "100 groups without a problem"}},
	} {
		var out bytes.Buffer
		if err := printCluster(&out, clusterOf(c.groups, c.ill)); err != nil || strings.Count(out.String(), "\n") > 35 {
			t.Errorf("%v:\n%s", err, &out)
		}
		rest := out.String()
		for _, want := range c.want {
			var found bool
			if _, rest, found = strings.Cut(rest, want); !found {
				t.Fatalf("%q is missing or out of order:\n%s", want, &out)
			}
		}
	}
}

func TestStatusAndSeveralAddresses(t *testing.T) {
	hangs, err := net.Listen("tcp", "127.0.0.1:0") // it never accepts
	if err != nil {
		t.Fatal(err)
	}
	defer hangs.Close()
	addresses := strings.NewReplacer("DEAD", closedPort(t), "GONE", closedPort(t), "HANGS", hangs.Addr().String(),
		"WELL", judged{health: clusterOf(2, 0)}.serve(t),
		"ILL", judged{health: clusterOf(2, 1), unready: map[service.Question][]string{service.ForRestart: {"it is behind"}}}.serve(t),
		"NEW", judged{unready: map[service.Question][]string{service.ForAll: {"waiting for 3 nodes"}}}.serve(t))
	t.Setenv("DIARCHY_TOKEN", "right")
	t.Setenv("DIARCHY_ADDR", addresses.Replace("DEAD, WELL"))
	check := func(line string, code int, want string) string {
		t.Helper()
		out, got := diarchy(t, strings.Fields(addresses.Replace(line))...)
		if got != code || !strings.Contains(out, addresses.Replace(want)) {
			t.Errorf("%s: %d, expected %d and %q:\n%s", line, got, code, want, out)
		}
		return out
	}
	check("status", 0, "All is well")
	check("status --addr ILL", 1, "1 problem")
	if out := check("status --addr ILL -o json", 1, `"well": false`); !json.Valid([]byte(out)) {
		t.Errorf("not one JSON value: %s", out)
	}
	check("status --addr NEW", 1, "has no cluster yet: waiting for 3 nodes")
	check("status --addr NEW,DEAD,WELL", 0, "All is well")
	check("status --addr WELL --addr ILL", 1, "1 problem") // the last one wins
	check("status --addr HANGS,WELL", 0, "All is well")
	check("kv put a b -g orders --addr HANGS,DEAD,WELL", 0, "")
	check("group list --addr DEAD,GONE", 1, "none of the 2 addresses works: no connection to DEAD")
	check("group list --addr WELL,", 2, "expected HOST:PORT")
	check("group list --addr http://WELL,https://ILL", 2, "not both")
	for _, want := range []string{"voters that work: 2 of 3; the group takes no commands", "behind by 40s", "$ diarchy mend g001", "hurts [x]", "diarchy explain x"} {
		check("group status orders --addr ILL", 0, want)
	}
	check("group status orders --addr ILL -o json", 0, `"severity": "critical"`)

	for _, line := range []string{"leave", "join DEAD", "group snapshot save orders - --stale"} {
		check(line, 2, "is about one node: choose one of DEAD, WELL with --addr")
	}
	check("plugin list", 1, "On the node at WELL")
	check("ready", 1, "DEAD: no connection")
	check("ready --for everything", 2, "expected clients or restart")
	t.Setenv("DIARCHY_TOKEN", "") // a probe needs none
	check("ready --for clients --addr WELL,ILL", 0, "ready")
	check("ready --for restart --addr WELL,ILL", 1, "ILL: not ready: it is behind")
}

func TestSiteSwitchSaysWhatHasHappened(t *testing.T) {
	sites := func(active, standby string, moving int) service.ClusterHealth {
		h := clusterOf(2, 0)
		h.Zones, h.Standby = []service.ZoneHealth{{Name: active}}, &service.StandbyHealth{Zones: []string{standby}, Moving: moving}
		return h
	}
	j := judged{health: sites("east", "west", 0), first: make(chan service.ClusterHealth, 2)}
	addr, token := j.serve(t), write(t, t.TempDir()+"/token", "right")
	expectExit(t, 0, "already active", "standby", "switch", "--to", "east", "--addr", addr, "--token-file", token)
	for range cap(j.first) {
		j.first <- sites("west", "east", 2)
	}
	expectExit(t, 1, "will not finish", "standby", "switch", "--to", "west", "--addr", addr, "--token-file", token)
}
