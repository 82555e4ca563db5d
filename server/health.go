package server

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

func (s *Server) healthz(w http.ResponseWriter, _ *request) error {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, err := io.WriteString(w, "ok\n")
	return err
}

type notReady struct {
	errorBody
	Missing []string `json:"missing"`
}

// readyz returns the route that answers one question of a probe.
func (s *Server) readyz(q service.Question) func(http.ResponseWriter, *request) error {
	return func(w http.ResponseWriter, r *request) error {
		if missing := s.unready(r.Context(), q); len(missing) > 0 {
			missing = s.reasonsFor(r.Request, missing)
			writeJSON(w, http.StatusServiceUnavailable, notReady{bodyOf(&engine.Error{Code: pb.CodeNotReady, Message: strings.Join(missing, "; ")}), missing})
			return nil
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		_, err := io.WriteString(w, "ready\n")
		return err
	}
}

func (s *Server) getHealth(w http.ResponseWriter, r *request) error {
	return s.serveJSON(w, r, func(ctx context.Context) (any, error) { return s.svc.ClusterHealth(ctx) })
}

// localReplicas returns this node's replicas and their groups.
func (s *Server) localReplicas() (groups []string, replicas []service.ReplicaStatus) {
	for _, g := range s.svc.Self().Groups {
		if st, err := s.svc.LocalStatus(g); err == nil {
			groups = append(groups, g)
			replicas = append(replicas, st)
		}
	}
	return groups, replicas
}

// missing lists the reasons why /readyz fails, for a caller that has no request.
func (s *Server) missing() []string { return s.unready(s.stopping, service.ForAll) }

// unready lists the reasons why this node answers a question with no.
func (s *Server) unready(ctx context.Context, q service.Question) []string {
	if s.isStopping() {
		return []string{"the node is stopping"}
	}
	if q != service.ForTermination && s.callers.tokenless.isClosed() {
		return []string{needsTokenFile}
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	out := s.svc.Unready(ctx, q)
	// Config.Missing explains why a node is not back, but does not decide it: a configured group
	// that cannot be created would stop every rolling restart.
	if s.cfg.Missing != nil && (q == service.ForAll || q == service.ForRestart && len(out) > 0) {
		out = slices.Concat(out, s.cfg.Missing())
	}
	return out
}

// Paths of the standard gRPC health service.
const (
	healthPrefix = "/grpc.health.v1.Health/"
	healthCheck  = healthPrefix + "Check"
	healthWatch  = healthPrefix + "Watch"
	// healthEvery is how often the method Watch checks the status.
	healthEvery = time.Second
	// healthCheckBytesMax limits the request of Check, which anybody may send.
	healthCheckBytesMax = 1 << 10
)

// healthServices are the service names of grpc.health.v1. SERVING means that the node answers
// the name's question with yes.
var healthServices = map[string]service.Question{
	"": service.ForAll, pb.DiarchyName: service.ForAll,
	string(service.ForClients): service.ForClients, string(service.ForRestart): service.ForRestart,
	string(service.ForTermination): service.ForTermination,
}

// healthHandler serves grpc.health.v1.
func (s *Server) healthHandler(o ...connect.HandlerOption) http.Handler {
	check := connect.NewUnaryHandler(healthCheck, s.checkHealth, o...)
	watch := connect.NewServerStreamHandler(healthWatch, s.watchHealth, o...)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == healthWatch {
			watch.ServeHTTP(w, r)
			return
		}
		check.ServeHTTP(w, r)
	})
}

func (s *Server) healthOf(ctx context.Context, name string) (healthpb.HealthCheckResponse_ServingStatus, bool) {
	q, known := healthServices[name]
	if !known {
		return healthpb.HealthCheckResponse_SERVICE_UNKNOWN, false
	}
	if len(s.unready(ctx, q)) > 0 {
		return healthpb.HealthCheckResponse_NOT_SERVING, true
	}
	return healthpb.HealthCheckResponse_SERVING, true
}

func (s *Server) checkHealth(ctx context.Context, r *connect.Request[healthpb.HealthCheckRequest]) (*connect.Response[healthpb.HealthCheckResponse], error) {
	st, known := s.healthOf(ctx, r.Msg.Service)
	if !known {
		return nil, toConnect(&engine.Error{Code: pb.CodeNotFound, Message: "no service " + quote(r.Msg.Service)})
	}
	return connect.NewResponse(&healthpb.HealthCheckResponse{Status: st}), nil
}

func (s *Server) watchHealth(ctx context.Context, r *connect.Request[healthpb.HealthCheckRequest], out *connect.ServerStream[healthpb.HealthCheckResponse]) error {
	tick := time.NewTicker(healthEvery)
	defer tick.Stop()
	last := healthpb.HealthCheckResponse_UNKNOWN
	for {
		if st, _ := s.healthOf(ctx, r.Msg.Service); st != last {
			last = st
			if err := out.Send(&healthpb.HealthCheckResponse{Status: st}); err != nil {
				return err
			}
		}
		select {
		case <-tick.C:
		case <-s.stopping.Done():
			return toConnect(errStopping)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
