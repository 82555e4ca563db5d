package server

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/prometheus/client_golang/prometheus"
)

func withRule(right service.Right, groups, keys string) sender {
	return sender{caller: &caller{name: "ann", rules: []service.AccessRule{{Right: right, Groups: groups, Keys: keys}}}, most: admin}
}

// addedAt returns a sender that was added from level.HistoryRight on.
func addedAt(time int64, s sender) sender {
	s.added = time
	return s
}

// TestPermissionTable compares the permission check of every route and gRPC method with a
// table. "keys" means that the result depends on the keys or the name in the request. A new route or
// method needs a new row.
func TestPermissionTable(t *testing.T) {
	senders := []struct {
		name string
		sender
	}{
		{"nobody", sender{}},
		{"readonly", sender{caller: &caller{all: reader}, most: admin}},
		{"browser", sender{caller: &caller{all: admin}, most: reader}},
		{"read:*", withRule(service.MayRead, "*", "")},
		{"admin:*", withRule(service.MayAdmin, "*", "")},
		{"read:orders", withRule(service.MayRead, "orders", "")},
		{"new:read:orders", addedAt(1, withRule(service.MayRead, "orders", ""))},
		{"new:history:orders", addedAt(1, withRule(service.MayReadHistory, "orders", ""))},
		{"write:orders", withRule(service.MayWrite, "orders", "")},
		{"admin:orders", withRule(service.MayAdmin, "orders", "")},
		{"write:orders:a/", withRule(service.MayWrite, "orders", "a/")},
		{"admin:stock", withRule(service.MayAdmin, "stock", "")},
		{"command:*:buy", withRule(service.MayCommand, "*", "buy")},
		{"query:*:price", withRule(service.MayQuery, "*", "price")},
		{"consume:*", withRule(service.MayConsume, "*", "")},
	}
	s := newServer(t, Config{Service: servertest.New(t, 1).Node(0), Pprof: true, Gatherer: prometheus.NewRegistry()})
	rows := []string{}
	row := func(what string, n need) {
		line := fmt.Sprintf("%-50s", what)
		for _, who := range senders {
			answer := "-"
			if limited, err := who.check(n, "orders"); limited {
				answer = "keys"
			} else if err == nil {
				answer = "yes"
			}
			line += fmt.Sprintf(" %-*s", len(who.name), answer)
		}
		rows = append(rows, strings.TrimRight(line, " "))
	}
	for _, r := range s.routes {
		row(r.method+" "+r.path, r.need)
	}
	for p, n := range procedures {
		row(path.Base(p), n)
	}
	slices.Sort(rows)
	head := fmt.Sprintf("%-50s", "")
	for _, who := range senders {
		head += " " + who.name
	}
	got := head + "\n" + strings.Join(slices.Compact(rows), "\n") + "\n"
	want, err := os.ReadFile("testdata/access.txt")
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("testdata/access.txt differs from the decisions:\n%s", got)
	}
	methods := pb.File_diarchy_proto.Services().Get(0).Methods()
	for i := range methods.Len() {
		p := "/" + pb.DiarchyName + "/" + string(methods.Get(i).Name())
		if procedures[p].about == undecided {
			t.Errorf("nobody decided who may call %s: add it to procedures in rpc.go", p)
		}
	}
}

func newServer(t *testing.T, c Config) *Server {
	t.Helper()
	s, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
	return s
}

// TestOtherGroupsAndKeysAreRefused calls each route and method that the table allows only for some
// groups or keys. Requests for a group or key without access must be refused.
func TestOtherGroupsAndKeysAreRefused(t *testing.T) {
	rules := &fakeRules{Node: servertest.New(t, 1).Node(0)}
	rules.set(service.Grant{Name: "ann", Token: hashOf("ann"), Rules: []service.AccessRule{
		{Right: service.MayAdmin, Groups: "stock"}, {Right: service.MayWrite, Groups: servertest.GroupName, Keys: "a/"},
	}})
	s := newServer(t, Config{Service: rules, AdminToken: "admin"})
	web := httptest.NewServer(s)
	defer web.Close()
	send := func(method, path, kind string, body []byte) (status int, answer string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, web.URL+path, bytes.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Authorization", "Bearer ann")
		r.Header.Set("Content-Type", kind)
		resp, err := web.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return resp.StatusCode, string(b)
	}
	commands := map[permission][2][]byte{
		writer: {kv.Put("a/1", []byte("v"), 0), kv.Put("b/1", []byte("v"), 0)},
		reader: {kv.GetQuery("a/1"), kv.GetQuery("b/1")},
	}
	for _, r := range s.routes {
		fill := func(group, key string) string {
			return strings.NewReplacer("{group}", group, "{session}", strings.Repeat("1", 32), "{key...}", key).Replace(r.path)
		}
		if strings.Contains(r.path, "{group}") {
			if status, body := send(r.method, fill("other", "a/1"), "application/octet-stream", nil); status != 403 {
				t.Errorf("%s %s for another group: %d %s", r.method, r.path, status, body)
			}
		}
		if r.need.about != keyData {
			continue
		}
		for i, key := range []string{"a/1", "b/1"} {
			url := fill(servertest.GroupName, key)
			data := commands[r.need.permission][i]
			switch {
			case !strings.HasSuffix(r.path, "/kv"):
			case r.method == http.MethodPost:
				data = []byte("then put " + key + " v")
			default:
				url += "?prefix=" + key[:2]
			}
			status, body := send(r.method, url, "application/octet-stream", data)
			if (status == 403) != (i == 1) {
				t.Errorf("%s %s: %d %s", r.method, url, status, body)
			}
		}
	}
	if status, body := send("GET", "/v1/groups/orders/kv/b/1?index=0&wait=10m&timeout=x", "", nil); status != 403 {
		t.Errorf("a wait for another key: %d %s", status, body)
	}
	methods := pb.File_diarchy_proto.Services().Get(0).Methods()
	for i := range methods.Len() {
		m := methods.Get(i)
		p := "/" + pb.DiarchyName + "/" + string(m.Name())
		n := procedures[p]
		if m.IsStreamingClient() || m.IsStreamingServer() || n.about == noData {
			continue
		}
		message := `{"group":"other"}`
		if m.Input().Fields().ByName("group") == nil {
			message = `{}`
		}
		if status, body := send("POST", p, "application/json", []byte(message)); status != 403 {
			t.Errorf("%s for another group or the cluster: %d %s", p, status, body)
		}
		if n.about != keyData {
			continue
		}
		for i, data := range commands[n.permission] {
			message := fmt.Sprintf(`{"group":%q,"data":%q}`, servertest.GroupName, base64.StdEncoding.EncodeToString(data))
			if status, body := send("POST", p, "application/json", []byte(message)); (status == 403) != (i == 1) {
				t.Errorf("%s of %q: %d %s", p, data, status, body)
			}
		}
	}
}

func TestKeysOfARule(t *testing.T) {
	c := servertest.New(t, 1)
	s := newServer(t, Config{Service: c.Node(0)})
	who := withRule(service.MayWrite, "*", "a/")
	who.rules = append(who.rules, service.AccessRule{Right: service.MayRead, Groups: "orders", Keys: "b/"})
	put := func(key string) []byte { return kv.Put(key, nil, 0) }
	for _, q := range []struct {
		data []byte
		ok   bool
	}{
		{put("a/1"), true},
		{put("b/1"), false},
		{put("a"), false},
		{kv.GetQuery("b/1"), true},
		{kv.ListQuery(kv.List{Prefix: "b/2"}), true},
		{kv.ListQuery(kv.List{Prefix: "b"}), false},
		{kv.ListQuery(kv.List{After: "b/"}), false},
		{kv.NewWatch("b/2", false).Query(), true},
		{kv.NewWatch("b", false).Query(), false},
		{kv.Txn{If: []kv.Guard{kv.Exists("b/1")}, Then: [][]byte{put("a/1")}}.Command(), true},
		{kv.Txn{If: []kv.Guard{kv.Exists("c/1")}, Then: [][]byte{put("a/1")}}.Command(), false},
		{kv.Txn{Then: [][]byte{put("a/1")}, Else: [][]byte{put("b/1")}}.Command(), false},
		{[]byte("nonsense"), false},
		{nil, false},
	} {
		if err := s.checkKeys(t.Context(), who, "orders", q.data); (err == nil) != q.ok {
			t.Errorf("%q: %v, expected allowed %v", q.data, err, q.ok)
		}
	}
	c.ReportMachine(func(m *service.MachineStatus) { m.Name = "ledger" })
	if s := newServer(t, Config{Service: c.Node(0)}); s.checkKeys(t.Context(), who, "orders", put("a/1")) == nil {
		t.Error("a rule for keys allows a command of another machine")
	}
}
