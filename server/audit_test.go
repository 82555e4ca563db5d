package server

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/server/servertest"
)

func TestAudit(t *testing.T) {
	file := filepath.Join(t.TempDir(), "audit.log")
	rules := &fakeRules{Node: servertest.New(1).Node(0)}
	rules.set()
	s, err := New(Config{Service: rules, AdminToken: "admin", ReadToken: "reader", AuditFile: file})
	if err != nil {
		t.Fatal(err)
	}
	web := httptest.NewServer(s)
	send := func(method, path, token, body string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, web.URL+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Authorization", "Bearer "+token)
		r.Header.Set("Content-Type", "application/json")
		resp, err := web.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
	}
	const call = "/diarchy.v1.Diarchy/"
	send("POST", call+"SetAccess", "admin", `{"access":{"name":"ann","rules":[{"right":"read","groups":"*"}]},"tokenSha256":"`+strings.Repeat("A", 43)+`="}`)
	send("POST", call+"DestroyGroup", "admin", `{"group":"orders","confirm":"order"}`)
	send("PUT", "/v1/groups/orders/snapshot", "admin", "no backup")
	send("POST", call+"DestroyGroup", "reader", `{"group":"orders","confirm":"orders"}`)
	send("POST", call+"GroupStatus", "admin", `{"group":"orders"}`)
	send("PUT", "/v1/groups/orders/kv/a", "admin", "value")
	web.Close()
	if err := s.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	lines := recordsIn(t, file)
	if len(lines) != 4 {
		t.Fatalf("%d records: %+v", len(lines), lines)
	}
	for i, want := range []struct{ who, what, request, result string }{
		{"client.token_file", "SetAccess", `{"access":{"name":"ann","rules":[{"right":"read","groups":"*"}]}}`, "done"},
		{"client.token_file", "DestroyGroup", `{"group":"orders","confirm":"order"}`, "orders"},
		{"client.token_file", "PUT /v1/groups/orders/snapshot", "", "backup"},
		{"client.readonly_token_file", "DestroyGroup", "", "read-only"},
	} {
		r := lines[i]
		if r.What != want.what || r.Refused != (i == 3) || string(r.Request) != want.request || !strings.Contains(r.Result, want.result) ||
			r.Who != want.who || !strings.HasPrefix(r.From, "127.0.0.1:") || r.Time.IsZero() {
			t.Errorf("record %d is %+v with request %s, expected %+v", i, r, r.Request, want)
		}
	}
}

func recordsIn(t *testing.T, file string) (out []auditRecord) {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(b)) {
		var r auditRecord
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		out = append(out, r)
	}
	return out
}
