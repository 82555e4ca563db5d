package server

import (
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

// docs/reference/http-api.md must list every route with its permission and parameters, and the
// calls that the read-only token allows.
func TestDocsHaveEveryRoute(t *testing.T) {
	b, err := os.ReadFile("../docs/reference/http-api.md")
	if err != nil {
		t.Fatal(err)
	}
	page := string(b)
	s, err := New(Config{Service: servertest.New(t, 1).Node(0), Pprof: true, Gatherer: prometheus.NewRegistry()})
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range s.routes {
		shown := strings.ReplaceAll(r.path, "...}", "}")
		if strings.HasPrefix(r.path, "/debug/pprof/") {
			shown = "/debug/pprof/…"
		}
		if r.path == directPath {
			continue // for the Go client only; see docs/internals/adr/0003-client-stream.md
		}
		row := regexp.MustCompile(`(?m)^\| [^|]*` + r.method + `[^|]*` + regexp.QuoteMeta(shown) + "[`?][^|]*\\| " + r.need.right() + ` \|`)
		if !row.MatchString(page) {
			t.Errorf("no row for %s %s with permission %q", r.method, shown, r.need.right())
		}
		if strings.HasPrefix(r.path, "/v1/") {
			for _, p := range strings.Fields(r.params) {
				if !strings.Contains(page, "?"+p) && !strings.Contains(page, "&"+p) {
					t.Errorf("parameter %s of %s is not documented", p, r.path)
				}
			}
		}
	}
	_, calls, _ := strings.Cut(page, "Which calls the read-only token allows:")
	calls, _, _ = strings.Cut(calls, "\n")
	for procedure, need := range procedures {
		name := path.Base(procedure)
		if !strings.HasPrefix(procedure, "/diarchy.v1.") {
			continue
		}
		if listed := strings.Contains(calls, "`"+name+"`"); listed != (need.permission == reader) {
			t.Errorf("call %s: needs %s, listed as read-only: %v", name, rightWords[need.permission], listed)
		}
	}
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
}
