package server

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

func TestAudit(t *testing.T) {
	file := filepath.Join(t.TempDir(), "audit.log")
	rules := &fakeRules{Node: servertest.New(t, 1).Node(0)}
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
	send("POST", call+"AckEvents", "admin", `{"group":"orders"}`)
	send("POST", call+"ResumeConsumer", "admin", `{"group":"orders"}`)
	send("POST", "/v1/groups/orders/consumers/c/resume?last_event=7", "admin", "")
	send("POST", "/v1/groups/orders/consumers/c/skip?through=7", "admin", "")
	web.Close()
	if err := s.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	lines := recordsIn(t, file)
	if len(lines) != 7 {
		t.Fatalf("%d records: %+v", len(lines), lines)
	}
	for i, want := range []struct{ who, what, request, result string }{
		{"client.token_file", "SetAccess", `{"access":{"name":"ann","rules":[{"right":"read","groups":"*"}]}}`, "done"},
		{"client.token_file", "DestroyGroup", `{"group":"orders","confirm":"order"}`, "orders"},
		{"client.token_file", "PUT /v1/groups/orders/snapshot", "", "backup"},
		{"client.readonly_token_file", "DestroyGroup", "", "read-only"},
		{"client.token_file", "ResumeConsumer", `{"group":"orders"}`, "a name is empty"},
		{"client.token_file", "POST /v1/groups/orders/consumers/c/resume", `{"lastEvent":"7"}`, "not an event id"},
		{"client.token_file", "POST /v1/groups/orders/consumers/c/skip", `{"through":"7"}`, "not an event id"},
	} {
		r := lines[i]
		if r.What != want.what || r.Refused != (i == 3) || string(r.Request) != want.request || !strings.Contains(r.Result, want.result) ||
			r.Who != want.who || !strings.HasPrefix(r.From, "127.0.0.1:") || r.Time.IsZero() {
			t.Errorf("record %d is %+v with request %s, expected %+v", i, r, string(r.Request), want)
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

func TestAuditHasRefusedAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "audit.log")
		rules := &fakeRules{Node: servertest.New(t, 1).Node(0)}
		rules.set(service.Grant{Name: "ann", Token: hashOf("ann"), Rules: []service.AccessRule{{Right: service.MayAdmin, Groups: "stock"}}})
		s := newServer(t, Config{Service: rules, AdminToken: "admin", AuditFile: file})
		const json = "application/json"
		for range refusedBurst + 30 {
			ask(s, "POST", "Leave", "wrong", json, "{}")
			synctest.Wait()
		}
		padding := strings.Repeat("<", 30<<10)
		ask(s, "POST", "DestroyGroup", "ann", json, `{"group":"orders","confirm":"`+padding+`"}`)
		ask(s, "POST", "DestroyGroup", "ann", json, `{"group":"stock","confirm":"`+padding+`"}`)
		ask(s, "POST", "RestoreSnapshot", "ann", "application/grpc", grpcMessage(&pb.RestoreSnapshotRequest{Group: "orders"}))
		ask(s, "PUT", "/v1/groups/orders"+padding+"/snapshot", "ann", "", "")
		ask(s, "GET", "/v1/debug", "ann", "", "")
		ask(s, "POST", "RemoveAccess", "ann", json, `{"name":"Zq3vK8xW1nB7tY5cR2mL9pH4sD6fG0jA-uE_oI8kXbQ"}`)
		time.Sleep(refusedEvery) // the bubble's time
		ask(s, "POST", "Leave", "wrong", json, "{}")
		synctest.Wait()
		var got []string
		for _, r := range recordsIn(t, file)[refusedBurst-1:] {
			got = append(got, fmt.Sprintf("%s|%.21s|%.16s|%v|%d", r.Who, r.What, string(r.Request), r.Refused, r.Omitted))
			if n := len(r.What) + len(r.Request) + len(r.Result); n > 1200 {
				t.Errorf("the record of %.20s has %d bytes", r.What, n)
			}
		}
		if want := []string{
			"|Leave||true|0", `ann|DestroyGroup|{"group":"orders|true|0`, `ann|DestroyGroup|{"group":"stock"|false|0`,
			`ann|RestoreSnapshot|{"group":"orders|true|0`, "ann|PUT /v1/groups/orders||true|0", "ann|GET /v1/debug||true|0",
			`ann|RemoveAccess|{"name":"[hidden|true|0`, "|Leave||true|30",
		}; !slices.Equal(got, want) {
			t.Errorf("the records are\n%s", strings.Join(got, "\n"))
		}
	})
}

const smallAuditFile = 2 * recordBytesMax

// writeAudit is one life of a node that writes n records of 1 KiB, and then stops.
func writeAudit(t *testing.T, file string, n int, r auditRecord) {
	t.Helper()
	a, err := openAuditLog(file, smallAuditFile, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	for r.Result = strings.Repeat("x", 900); n > 0; n-- {
		a.add(r)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	a.run(ended)
}

func TestNoCallerPushesRecordsOut(t *testing.T) {
	file, now := filepath.Join(t.TempDir(), "audit.log"), time.Unix(1e9, 0)
	has := func(pattern, what string) bool {
		files, _ := filepath.Glob(file + pattern)
		return slices.ContainsFunc(files, func(f string) bool {
			return slices.ContainsFunc(recordsIn(t, f), func(r auditRecord) bool { return r.What == what })
		})
	}
	inLog := func(what string) bool { return has("", what) || has(".[0-9]", what) }
	flood := func(at time.Time) {
		for _, who := range []account{{"bob", false}, {"bob", true}, {"", true}} {
			writeAudit(t, file, 200, auditRecord{Time: at, Who: who.who, Refused: who.refused, What: "flood"})
		}
	}
	writeAudit(t, file, 1, auditRecord{Time: now, Who: "bob", What: "first"})
	for _, day := range []time.Duration{0, 1, 45, auditKeepDays} {
		flood(now.Add(day * 24 * time.Hour))
	}
	now = now.Add(auditKeepDays * 24 * time.Hour)
	writeAudit(t, file, 1, auditRecord{Time: now, Who: "ann", What: "hers"})
	writeAudit(t, file, 1, auditRecord{Time: now, Who: "ann", What: "her attempt", Refused: true})
	writeAudit(t, file, 1, auditRecord{Time: now, Who: "bob", What: "his last"})
	if !inLog("first") || !inLog("hers") || !inLog("her attempt") || !has(".overflow", "his last") {
		t.Errorf("his first: %v, hers: %v, her attempt: %v, his last: %v", inLog("first"), inLog("hers"), inLog("her attempt"), has(".overflow", "his last"))
	}

	for range auditFiles + 1 { // old records make room
		now = now.Add((auditKeepDays + 1) * 24 * time.Hour)
		flood(now)
	}
	files, _ := filepath.Glob(file + "*")
	if len(files) != auditFiles+overflowFiles || inLog("first") {
		t.Errorf("the files are %v", files)
	}
	for _, f := range files {
		if info, err := os.Stat(f); err != nil || info.Size() > smallAuditFile || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v", f, info, err)
		}
	}
}

func TestNoCallerFillsTheAuditQueue(t *testing.T) {
	a, err := openAuditLog(filepath.Join(t.TempDir(), "audit.log"), auditBytes, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer a.main.close()
	for i := range 2 * auditQueue { // nothing is written, as if the disk hung
		a.add(auditRecord{Who: "bob"})
		a.add(auditRecord{Who: fmt.Sprint(i), Refused: true})
	}
	if a.add(auditRecord{Who: "ann"}); a.queued[account{who: "ann"}] != 1 {
		t.Error("her record is not in the queue")
	}
}

// A request that fails before its rights are checked must not count as something that its sender has done.
func TestMalformedAttemptsAreRefusedOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "audit.log")
		rules := &fakeRules{Node: servertest.New(t, 1).Node(0)}
		rules.set(service.Grant{Name: "ann", Token: hashOf("ann"), Rules: []service.AccessRule{{Right: service.MayAdmin, Groups: "stock"}}})
		s := newServer(t, Config{Service: rules, AdminToken: "admin", AuditFile: file})
		ask(s, "POST", "DestroyGroup", "", "application/x-www-form-urlencoded", "x")
		ask(s, "POST", "DestroyGroup", "ann", "application/json", `{"group":"`+strings.Repeat("x", 100)+`"}`)
		synctest.Wait()
		if records := recordsIn(t, file); len(records) != 2 || !records[0].Refused || !records[1].Refused {
			t.Errorf("%+v", records)
		}
	})
}
