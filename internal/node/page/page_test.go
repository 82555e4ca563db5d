package page

import (
	"context"
	"errors"
	"fmt"
	"html/template"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// planted is a Source whose data a test sets.
type planted struct {
	mu     sync.Mutex
	groups []service.GroupStatus
	nodes  []service.NodeInfo
	err    error
	asked  int
}

func (p *planted) Groups(context.Context) ([]service.GroupInfo, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.asked++
	var out []service.GroupInfo
	for _, g := range p.groups {
		out = append(out, g.GroupInfo)
	}
	return out, p.err
}

func (p *planted) GroupStatus(_ context.Context, name string) (service.GroupStatus, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, g := range p.groups {
		if g.Name == name {
			return g, p.err
		}
	}
	return service.GroupStatus{}, engine.ErrNoSuchGroup
}

func (p *planted) Nodes(context.Context) ([]service.NodeInfo, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.nodes, p.err
}

func (p *planted) ClusterHealth(ctx context.Context) (h service.ClusterHealth, _ error) {
	groups, err := p.Groups(ctx)
	for _, g := range groups {
		s, _ := p.GroupStatus(ctx, g.Name)
		summary := service.GroupSummary{ID: g.ID, Name: g.Name, Engine: g.Engine, Machine: g.Machine, Durability: g.Durability, Health: s.Health}
		for _, r := range s.Replicas {
			summary.Number = max(summary.Number, r.Number)
			if r.Node == s.Leader {
				summary.Leader = r.Name
			}
		}
		h.Groups = append(h.Groups, summary)
		for _, problem := range s.Health.Problems {
			problem.Groups = []string{g.Name}
			h.Problems = append(h.Problems, problem)
		}
	}
	h.Well = len(h.Problems) == 0
	return h, err
}

func (*planted) State(context.Context, string, service.StateQuery) (service.State, error) {
	return service.State{}, engine.ErrUnsupported
}

func (*planted) Activity(context.Context, string, service.ActivityQuery) (service.Activity, error) {
	return service.Activity{}, nil
}

func (p *planted) rounds() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.asked
}

// cluster returns a Source with one group on nodes a, b and c. Node a is the leader.
func cluster(name, engineName string) *planted {
	p := &planted{}
	g := service.GroupStatus{GroupInfo: service.GroupInfo{GroupSpec: service.GroupSpec{Name: name, Engine: engineName, Machine: "builtin:kv"}}, Leader: "a", Term: 4}
	g.Membership.Committed = true
	for _, id := range []engine.NodeID{"a", "b", "c"} {
		g.Membership.Members = append(g.Membership.Members, engine.Member{ID: id})
		r := service.ReplicaStatus{
			Node: id, Name: "n-" + string(id), Reachable: true, Role: "follower", Suffrage: "voter",
			Number: 700, First: 1, Snapshot: 1000, Applied: 3000, Commit: 3500, Last: 4000, Machine: service.MachineStatus{State: "running"},
		}
		if id == "a" {
			r.Role = "leader"
		}
		g.Replicas = append(g.Replicas, r)
		p.nodes = append(p.nodes, service.NodeInfo{ID: id, Name: r.Name, Status: "alive", Self: id == "a", Unseen: []engine.NodeID{}})
	}
	p.groups = []service.GroupStatus{g}
	return p
}

// whole returns the complete page, as a browser without JavaScript gets it.
func whole(t *testing.T, c Config, target string) string {
	t.Helper()
	p := New(c)
	defer p.Close()
	w := httptest.NewRecorder()
	if err := p.Whole(w, httptest.NewRequest(http.MethodGet, target, nil)); err != nil {
		t.Fatal(err)
	}
	if csp := w.Header().Get("Content-Security-Policy"); !strings.Contains(csp, "default-src 'none'") || strings.Contains(csp, "unsafe") {
		t.Errorf("policy %q", csp)
	}
	return w.Body.String()
}

// text returns the visible text of a page.
func text(html string) string {
	return strings.Join(strings.Fields(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(html, " ")), " ")
}

func TestPageContent(t *testing.T) {
	for name, c := range map[string]struct {
		plant func(*planted)
		want  []string
		not   []string
	}{
		"all well": {
			func(*planted) {},
			[]string{"All is well", "Led by n-a , term 4", "at command 700", "running", "all others", "n-a, n-b and n-c"}, []string{"1 problem"},
		},
		"a healthy replica": {
			func(p *planted) { p.groups[0].Replicas[1].Condition = service.Fit },
			[]string{"healthy state machine running"}, []string{" fit "},
		},
		"no leader": {
			func(p *planted) {
				p.groups[0].Leader = ""
				p.groups[0].Health.Problems = []service.Problem{{Text: "the group has no leader: it takes no commands now"}}
			},
			[]string{"1 problem", "orders : the group has no leader: it takes no commands now", "No leader"}, []string{"All is well", "Led by"},
		},
		"halted and quarantined": {
			func(p *planted) {
				p.groups[0].Replicas[1].Machine = service.MachineStatus{State: "halted", Restarts: 2, Halted: &service.HaltedCommand{Number: 1042}}
				p.groups[0].Replicas[2].Machine.State = "quarantined"
			},
			[]string{"halted at command 1042, 2 restarts", "quarantined"}, nil,
		},
		"an unreachable node": {
			func(p *planted) {
				p.groups[0].Replicas[2] = service.ReplicaStatus{Node: "c", Name: "n-c", Lag: -1}
				p.nodes[2].Status, p.nodes[2].Unseen, p.nodes[0].Unseen = "failed", nil, []engine.NodeID{"c"}
			},
			[]string{"unreachable", "n-b, not n-c"}, nil,
		},
		"the conditions and commands are those of the source": {
			func(p *planted) {
				p.groups[0].Replicas[1].Condition = service.DiskHangs
				p.groups[0].Health = service.GroupHealth{Serves: true, Voters: 3, Working: 2, Problems: []service.Problem{{Text: "it hangs", Command: "diarchy node drain n-b"}}}
			},
			[]string{"disk hangs", "2 of 3 voters healthy, failure tolerance 0", "it hangs diarchy node drain n-b"}, []string{"All is well"},
		},
		"a change of leader": {
			func(p *planted) {
				at := time.Now().Add(-20 * time.Second)
				l := service.Leadership{Term: 4, Leader: "a", Before: "b", At: at, Gap: 180 * time.Millisecond}
				p.groups[0].Replicas[0].Leaderships = []service.Leadership{l}
				l.Gap, l.Why, l.Handed = 0, "its machine is slow", true
				p.groups[0].Replicas[1].Leaderships = []service.Leadership{l}
			},
			[]string{"n-b → n-a n-b handed over: its machine is slow 180 ms", "20 s ago"}, nil,
		},
		"a replica that is behind": {
			func(p *planted) {
				r := &p.groups[0].Replicas[1]
				r.Condition, r.Applied, r.Number = service.Behind, 1000, 650
			},
			[]string{"50 commands behind"}, nil,
		},
		"a replica from before a restore": {
			func(p *planted) {
				p.groups[0].Replicas[0].Applied, p.groups[0].Replicas[0].Number = 3010, 1e15
				p.groups[0].Replicas[1].Condition = service.Behind
			},
			nil, []string{"commands behind"},
		},
		"a change of members by an era": {
			func(p *planted) {
				p.groups[0].Switch = &service.Switch{To: service.Era{Number: 1, ID: 1}, Settings: p.groups[0].EngineSettings(), Joins: "d", Members: p.groups[0].Membership.Members}
			},
			[]string{"the group changes its members: the old members still serve, and 0 of the 3 new ones are ready"}, []string{"→", "switch", "new engine"},
		},
		"no groups": {
			func(p *planted) { p.groups, p.err = nil, errors.New("the catalogue is not there") },
			[]string{"health of the cluster not available: the catalogue is not there", "There are no groups yet"}, nil,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // where "20 s ago" stays true
				p := cluster("orders", "vsr")
				c.plant(p)
				html := whole(t, Config{Source: p, Name: "n-a"}, "/") + whole(t, Config{Source: p}, "/?group=orders")
				got := text(html)
				for _, w := range c.want {
					if !strings.Contains(got, w) {
						t.Errorf("%q is not there", w)
					}
				}
				for _, w := range c.not {
					if strings.Contains(got, w) {
						t.Errorf("%q is there", w)
					}
				}
				if t.Failed() {
					t.Log(got)
				}
			})
		})
	}
}

func TestProblemCannotTurnItsAdviceAround(t *testing.T) {
	src := cluster("orders", "vsr")
	src.groups[0].Health.Problems = []service.Problem{{Text: "it threw \u202e\x1b; mend it"}}
	if html := whole(t, Config{Source: src}, "/"); !strings.Contains(html, `it threw \u202e\u001b; mend it`) {
		t.Error(html)
	}
}

func TestNoTextChangesTheDirectionOfWriting(t *testing.T) {
	const evil = "a\u202eb"
	src := cluster("orders", "vsr")
	g := &src.groups[0]
	g.Machine, g.CalledOff, g.Health.Problems = evil, evil, []service.Problem{{Text: evil, Command: evil}}
	g.Replicas[0].Name, g.Replicas[0].Consumers = evil, []service.ConsumerStatus{{Name: evil, Process: evil}}
	c := Config{Source: src, Alert: func() string { return evil }, Panel: func(Scene) (template.HTML, error) { return evil, nil }}
	html := whole(t, c, "/") + whole(t, c, "/?group=orders") + browse(t, map[string]string{evil: evil})("?key="+url.QueryEscape(evil)).Body.String()
	if i := strings.Index(html, evil); i >= 0 {
		t.Errorf("it is not escaped after %s", html[i-80:i])
	}
}

func TestPauseIsTheGroupsAndNotAReplicas(t *testing.T) {
	const cut, outage, real = 51 * time.Second, 7 * time.Second, 200 * time.Millisecond
	type gaps = map[engine.NodeID]time.Duration
	for name, c := range map[string]struct {
		before engine.NodeID // the new leader is a
		why    string
		gaps   gaps
		want   time.Duration
	}{
		"a follower was cut off":          {"b", "", gaps{"a": real, "c": cut}, real},
		"the new leader was cut off":      {"b", "", gaps{"a": cut, "c": real}, real},
		"the old leader was paused":       {"b", "", gaps{"a": real, "b": time.Millisecond}, real},
		"the quorum was lost":             {"b", "", gaps{"a": cut, "b": outage, "c": real}, outage},
		"the same leader after an outage": {"a", "", gaps{"a": outage, "c": cut}, outage},
		"a handover":                      {"b", "asked", gaps{"a": 0, "b": real, "c": cut}, real},
		"a handover by a node that stops": {"b", "asked", gaps{"a": 0, "c": cut}, 0},
		"a switch":                        {"a", "switch", gaps{"a": real, "c": cut}, real},
		"a new term without an election":  {"a", "", gaps{"a": 0, "c": cut}, 0},
	} {
		var replicas []service.ReplicaStatus
		for node, gap := range c.gaps {
			l := service.Leadership{Term: 2, Leader: "a", Before: c.before, Gap: gap, Handed: c.why != "" && node != "c"}
			if node == c.before {
				l.Why = c.why
			}
			replicas = append(replicas, service.ReplicaStatus{Node: node, Leaderships: []service.Leadership{l}})
		}
		if got := mergeChanges(mergeChanges(nil, replicas[:1]), replicas[1:]); len(got) != 1 || got[0].Gap != c.want {
			t.Errorf("%s: %+v, expected %s", name, got, c.want)
		}
	}
}

func TestPauseIsNotTheTimeOfALeaderThatWasCutOff(t *testing.T) {
	const cut, real = 51 * time.Second, 200 * time.Millisecond
	at := time.Unix(1000, 0)
	c := changeOf(map[engine.NodeID]service.Leadership{
		"a": {Leader: "a", Before: "b", At: at, Gap: real},
		"b": {Leader: "a", Before: "b", At: at.Add(cut), Gap: cut},
	})
	if c.Gap != real {
		t.Errorf("the pause is %s, expected %s", c.Gap, real)
	}
}

func TestGroupThatTakesNoCommandsIsNotWell(t *testing.T) {
	src := cluster("orders", "raft")
	g := &src.groups[0]
	g.Health = service.GroupHealth{Voters: 3}
	for i := range g.Replicas {
		g.Replicas[i].Reachable = g.Replicas[i].Node != g.Leader
	}
	p := New(Config{Source: src})
	defer p.Close()
	for _, target := range []string{"/", "/?group=orders"} {
		w := httptest.NewRecorder()
		if err := p.Whole(w, httptest.NewRequest(http.MethodGet, target, nil)); err != nil {
			t.Fatal(err)
		}
		if got := text(w.Body.String()); strings.Contains(got, "All is well") || strings.Contains(got, "Led by") || !strings.Contains(got, "Not ready") {
			t.Errorf("%s shows: %s", target, got)
		}
	}
}

func TestOldDataIsMarked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		src := cluster("orders", "raft")
		src.groups[0].Health = service.GroupHealth{Serves: true, Voters: 3, Working: 3, Problems: []service.Problem{{Text: "the moon is full"}}}
		p := New(Config{Source: src})
		defer p.Close()
		pages := func() string {
			w := httptest.NewRecorder()
			for _, target := range []string{"/", "/?group=orders"} {
				if err := p.Whole(w, httptest.NewRequest(http.MethodGet, target, nil)); err != nil {
					t.Fatal(err)
				}
			}
			return text(w.Body.String())
		}
		at := time.Now().Format(time.TimeOnly)
		pages()
		for _, err := range []error{errors.New("no node answers"), nil} {
			src.mu.Lock()
			src.err = err
			src.mu.Unlock()
			time.Sleep(2 * pollEvery)
			got := pages()
			for words, isOld := range map[string]bool{
				"Led by": false, "voters healthy": false, "alive all others": false,
				"old data, from " + at: true, "unknown was alive": true, "as of " + at + ": the moon": true,
			} {
				if strings.Contains(got, words) != (isOld == (err != nil)) {
					t.Errorf("with the error %v, %q is wrongly there or missing: %s", err, words, got)
				}
			}
		}
	})
}

// Names are escaped everywhere: in text, in attributes and in live updates.
func TestHostileNames(t *testing.T) {
	evil := `"><script>alert(1)</script><img src=x onerror=alert(2)>`
	src := cluster(evil, evil)
	g := &src.groups[0]
	g.Machine, g.Health.Problems = evil, []service.Problem{{Text: evil}}
	for i := range g.Replicas {
		g.Replicas[i].Name, g.Replicas[i].Machine.State = evil, evil
		g.Replicas[i].Leaderships = []service.Leadership{{Term: 1, Leader: "a", Before: "b", At: time.Now(), Handed: true, Why: evil}}
		src.nodes[i].Name, src.nodes[i].ClientAddr, src.nodes[i].Status = evil, evil, evil
	}
	system := *g
	system.Name, system.System = evil+"2", true
	src.groups = append(src.groups, system)
	html := whole(t, Config{Source: src, Name: evil, Version: evil}, "/")
	if n := strings.Count(html, "<script"); n != 1 {
		t.Errorf("%d scripts, expected the page's own", n)
	}
	if strings.Contains(html, "<img") || strings.Contains(html, `""`) {
		t.Error("a name was inserted without escaping")
	}
	if !strings.Contains(html, "&lt;script&gt;") {
		t.Error("the names are not shown")
	}
}

// Viewers receive only the parts that changed. Without viewers the source is not
// polled. The number of viewers is limited.
func TestEvents(t *testing.T) {
	src := cluster("orders", "raft")
	p := New(Config{Source: src, ViewersMax: 1})
	defer p.Close()
	if src.rounds() != 0 {
		t.Error("the source was polled without a viewer")
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := p.Events(w, r); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	}))
	defer server.Close()
	resp, err := http.Get(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	read := func(until string) string {
		t.Helper()
		var got strings.Builder
		buf := make([]byte, 64<<10)
		for !strings.Contains(got.String(), until) {
			n, err := resp.Body.Read(buf)
			if err != nil {
				t.Fatalf("%v after %s", err, got.String())
			}
			got.Write(buf[:n])
		}
		return got.String()
	}
	first := read("event: time")
	for _, part := range []string{"state", "groups", "nodes", "changes"} {
		if !strings.Contains(first, fmt.Sprintf(`"id":%q`, part)) {
			t.Errorf("part %s is missing in the first update", part)
		}
	}
	src.mu.Lock()
	src.groups[0].Health.Problems = []service.Problem{{Text: "the moon is full"}}
	src.mu.Unlock()
	if later := read("the moon is full"); strings.Contains(later, `"id":"nodes"`) {
		t.Error("an unchanged part was sent again")
	}
	crowd, err := http.Get(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer crowd.Body.Close()
	if crowd.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("a viewer over the limit got status %d", crowd.StatusCode)
	}
}

func TestLatencyBetweenTwoPolls(t *testing.T) {
	l := func(counts ...uint64) *service.Latency { return &service.Latency{Counts: counts} }
	counts := addLatencySince(nil, l(10, 0, 0), l(10, 100, 0))
	if got, _ := quantile(counts, 0.5); got != replica.LatencyBound(0)+replica.LatencyBound(0)/2 {
		t.Errorf("the median is %s", got)
	}
	if counts = addLatencySince(nil, l(10, 5, 0), l(3, 0, 0)); total(counts) != 3 {
		t.Errorf("after a restart %d commands are counted, want 3", total(counts))
	}
	if _, ok := quantile(addLatencySince(nil, l(1, 1, 1), l(1, 1, 1)), 0.5); ok {
		t.Error("there is a median although nothing was counted")
	}
}

// The throughput drops to zero during a failover. It must not become negative if the
// remaining replicas are behind the failed one.
func TestRateOverAFailover(t *testing.T) {
	began := time.Unix(1000, 0)
	g := &groupState{}
	for i, number := range []uint64{100, 200, 300, 290, 290, 400} {
		g.addNumber(began.Add(time.Duration(i)*time.Second), number)
	}
	var got []float64
	for _, r := range rates(g.numbers) {
		got = append(got, r.value)
	}
	if want := fmt.Sprint([]float64{100, 100, 0, 0, 100}); fmt.Sprint(got) != want {
		t.Errorf("rates %v, expected %s", got, want)
	}
	g.addNumber(began.Add(30*time.Second), 5)
	if len(g.numbers) != 1 {
		t.Errorf("a new history keeps old samples: %v", g.numbers)
	}
	g.addNumber(began.Add(31*time.Second), 1_800_000_000_000_000)
	if len(rates(g.numbers)) != 0 {
		t.Errorf("the jump after a restore counts as commands: %v", g.numbers)
	}
}

func TestReplayIsNotThroughput(t *testing.T) {
	began := time.Unix(1000, 0)
	g := &groupState{}
	g.addNumber(began, 50_000)
	g.status.Health = service.GroupHealth{Voters: 3, Working: 1}
	for i, number := range []uint64{0, 30_000, 50_000} {
		g.addNumber(began.Add(2*lowerNumberMax+time.Duration(i)*time.Second), number)
	}
	if rs := rates(g.numbers); len(rs) != 3 || slices.ContainsFunc(rs, func(r rateAt) bool { return r.value != 0 }) {
		t.Errorf("the rates are %v", rs)
	}
}

// All log bars have the same scale, even if a replica reports contradictory log positions.
func TestLogsAreBars(t *testing.T) {
	marks := func(saved, applied, stored uint64) []mark {
		return []mark{{"saved", saved}, {"applied", applied}, {"stored", stored}}
	}
	for _, c := range []struct {
		from, to uint64
		marks    []mark
		want     []span
	}{
		{0, 4000, marks(1000, 4000, 4000), []span{{"saved", 0, 250}, {"applied", 250, 750}}},
		{0, 4000, marks(1000, 2000, 3000), []span{{"saved", 0, 250}, {"applied", 250, 250}, {"stored", 500, 250}}},
		{9, 0, marks(10, 11, 12), nil},
		{0, 10, marks(20, 10, 5), []span{{"saved", 0, 1000}}},
	} {
		if got := bar(c.from, c.to, c.marks); fmt.Sprint(got) != fmt.Sprint(c.want) {
			t.Errorf("from %d to %d, %v: %v, expected %v", c.from, c.to, c.marks, got, c.want)
		}
	}
}
