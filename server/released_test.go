package server

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/diarchy/diarchy/internal/testkit/promises"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

// Every released route and gRPC method must still exist, with the same parameters and
// required permissions.
func TestReleasedRoutes(t *testing.T) {
	s, err := New(Config{Service: servertest.New(t, 1).Node(0), Pprof: true, Gatherer: prometheus.NewRegistry()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
	var lines []string
	allowed := func(what string, need permission) {
		for have, who := range map[permission]string{anyone: "without a token", reader: "with the read-only token", admin: "with the token"} {
			if have >= need {
				lines = append(lines, what+" "+who)
			}
		}
	}
	for _, r := range s.routes {
		allowed(r.method+" "+r.path, r.need.permission)
		for _, p := range strings.Fields(r.params) {
			lines = append(lines, r.method+" "+r.path+" ?"+p)
		}
	}
	for procedure, need := range procedures {
		allowed("gRPC "+procedure, need.permission)
	}
	promises.Keep(t, "routes", lines)
}
