package server_test

import (
	"context"
	"encoding/json"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/server"
)

// judged is a service with a fixed judgement.
type judged struct {
	service.Service
	unready map[service.Question][]string
	health  service.ClusterHealth
}

func (j judged) Unready(_ context.Context, q service.Question) []string { return j.unready[q] }

func (j judged) ClusterHealth(context.Context) (service.ClusterHealth, error) { return j.health, nil }

var probes = map[service.Question]string{
	service.ForAll: "/readyz", service.ForClients: "/readyz/clients", service.ForRestart: "/readyz/restart",
}

func TestTerminationProbe(t *testing.T) {
	for want, judge := range map[string]map[service.Question][]string{
		"ready\n": {service.ForAll: {"another question"}},
		"a move":  {service.ForTermination: {"a move"}},
	} {
		p := serve(t, func(cfg *server.Config) { cfg.Service = judged{Service: cfg.Service, unready: judge} })
		if r := p.do("GET", "/readyz/terminate", ""); (r.status == 200) != (want == "ready\n") || !strings.Contains(r.body, want) {
			t.Errorf("%d %s, want %q", r.status, r.body, want)
		}
	}
}

func TestProbes(t *testing.T) {
	type reasons = map[service.Question][]string
	const all, clients, restart = service.ForAll, service.ForClients, service.ForRestart
	for name, c := range map[string]struct {
		judge   reasons
		missing []string
		want    reasons
	}{
		"the server adds no judgement of its own": {judge: reasons{}},
		"each probe asks its own question": {
			judge: reasons{all: {"a"}, clients: {"c"}, restart: {"r"}},
			want:  reasons{all: {"a"}, clients: {"c"}, restart: {"r"}},
		},
		"a configured group that does not exist": {judge: reasons{}, missing: []string{"m"}, want: reasons{all: {"m"}}},
		"why the node is not back": {
			judge: reasons{clients: {"c"}, restart: {"r"}}, missing: []string{"m"},
			want: reasons{all: {"m"}, clients: {"c"}, restart: {"r", "m"}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := serve(t, func(cfg *server.Config) {
				cfg.Missing = func() []string { return c.missing }
				cfg.Service = judged{Service: cfg.Service, unready: c.judge}
			})
			p.Lead(-1)
			check := connect.NewClient[healthpb.HealthCheckRequest, healthpb.HealthCheckResponse](p.http, p.base+"/grpc.health.v1.Health/Check")
			for q, path := range probes {
				r, ready := p.do("GET", path, ""), len(c.want[q]) == 0
				var body struct{ Missing []string }
				_ = json.Unmarshal([]byte(r.body), &body) // "ready" is no JSON
				if (r.status == 200) != ready || !slices.Equal(body.Missing, c.want[q]) {
					t.Errorf("%s: %d %s, want the reasons %q", path, r.status, r.body, c.want[q])
				}
				a, err := check.CallUnary(t.Context(), connect.NewRequest(&healthpb.HealthCheckRequest{Service: string(q)}))
				if err != nil || (a.Msg.Status == healthpb.HealthCheckResponse_SERVING) != ready {
					t.Errorf("gRPC health of %q: %v, %v", q, a, err)
				}
			}
			st, err := pb.NewDiarchyClient(p.http, p.base).Status(t.Context(), &pb.StatusRequest{})
			if err != nil || st.Ready != (len(c.want[all]) == 0) || !slices.Equal(st.Missing, c.want[all]) {
				t.Errorf("Status: %v, %v", st, err)
			}
		})
	}
}

func TestProbesFailWhileTheNodeStops(t *testing.T) {
	p := serve(t, func(c *server.Config) { c.Service = judged{Service: c.Service} })
	p.want(p.do("GET", "/readyz", ""), 200, "")
	if err := p.s.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, path := range probes {
		w := httptest.NewRecorder()
		p.s.ServeHTTP(w, httptest.NewRequest("GET", p.base+path, nil))
		if e := (reply{w.Code, w.Header(), w.Body.String()}).error(t); e.Code != pb.CodeNotReady || e.Message != "the node is stopping" {
			t.Errorf("%s: %+v", path, e)
		}
	}
}

func TestClusterHealthOverHTTP(t *testing.T) {
	want := service.ClusterHealth{Level: 3, Problems: []service.Problem{{Name: "no-leader", Severity: service.Critical}}}
	p := serve(t, func(c *server.Config) { c.Service = judged{Service: c.Service, health: want} })
	var got service.ClusterHealth
	if err := json.Unmarshal([]byte(p.want(p.do("GET", "/v1/health", ""), 200, "").body), &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestGRPCHealthCheckNeedsNoToken(t *testing.T) {
	p := serve(t, withTokens)
	type request = healthpb.HealthCheckRequest
	method := func(name string) *connect.Client[request, healthpb.HealthCheckResponse] {
		return connect.NewClient[request, healthpb.HealthCheckResponse](p.http, p.base+"/grpc.health.v1.Health/"+name)
	}
	a, err := method("Check").CallUnary(t.Context(), connect.NewRequest(&request{Service: "clients"}))
	if err != nil || a.Msg.Status != healthpb.HealthCheckResponse_SERVING {
		t.Errorf("Check: %v, %v", a, err)
	}
	_, err = method("Check").CallUnary(t.Context(), connect.NewRequest(&request{Service: strings.Repeat("x", 2<<10)}))
	if connect.CodeOf(err) != connect.CodeResourceExhausted {
		t.Errorf("a long request: %v", err)
	}
	w, err := method("Watch").CallServerStream(t.Context(), connect.NewRequest(&request{}))
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if w.Receive() || connect.CodeOf(w.Err()) != connect.CodeUnauthenticated {
		t.Errorf("Watch: %v", w.Err())
	}
}
