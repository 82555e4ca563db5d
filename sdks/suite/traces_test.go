//go:build unix

package suite

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/client/clientotel"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

func TestTracesOfGo_extended(t *testing.T) {
	traces(t, func(addr string) (spans string) {
		c, err := client.New(client.Config{Addresses: []string{addr}, Traceparent: clientotel.Traceparent})
		check(t, err)
		defer c.Close()
		tracer, kv := sdktrace.NewTracerProvider().Tracer("shop"), c.Group("kv").KV()
		inSpan := func(name string) context.Context {
			ctx, span := tracer.Start(eventually.Context(t), name)
			spans += fmt.Sprintln(name, span.SpanContext().TraceID(), span.SpanContext().SpanID())
			return ctx
		}
		for _, name := range []string{"open-session", "put"} {
			_, err = kv.Put(inSpan(name), "private", []byte("private"), 0)
			check(t, err)
		}
		_, _, _, err = kv.Get(inSpan("get"), "private", client.ReadOptions{})
		check(t, err)
		return spans
	})
}

// Debian has no package of the SDK, so DIARCHY_PYTHON_OTEL may name another interpreter than the other tests use.
func TestTracesOfPython_python(t *testing.T) {
	interpreter := os.Getenv("DIARCHY_PYTHON_OTEL")
	if interpreter == "" {
		t.Skip("needs DIARCHY_PYTHON_OTEL: a Python with grpcio, protobuf and opentelemetry-sdk")
	}
	traces(t, tracedBy(t, exec.Command("env", "PYTHONPATH=../python/src", interpreter, "-B", "../python/tests/traced.py")))
}

func TestTracesOfTypeScript_typescript(t *testing.T) {
	traces(t, tracedBy(t, inTypeScript(t, "node", "--import", "tsx", "test/traced.ts")))
}

func tracedBy(t *testing.T, cmd *exec.Cmd) func(string) string {
	return func(addr string) string {
		cmd.Args, cmd.Stdout, cmd.Stderr = append(cmd.Args, addr), nil, t.Output()
		out, err := cmd.Output()
		check(t, err)
		return string(out)
	}
}

// traces runs an application that returns a line for each of its spans: the name of its request, the trace's id, and the
// span's. The node must report that request below that span. All keys and values are "private".
func traces(t *testing.T, application func(addr string) string) {
	received := &receiver{t: t, traces: map[string][]*tracepb.Span{}}
	server := httptest.NewServer(received)
	t.Cleanup(server.Close)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", server.URL)
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "50")
	binary := filepath.Join(t.TempDir(), "diarchy")
	check(t, program.Diarchy(binary))
	c := subject{binary: binary, engine: "vsr"}.start(t, 1, "", nil)
	for line := range strings.SplitSeq(strings.TrimSpace(application(c.relays[c.Nodes[0]].addr)), "\n") {
		var name, trace, span string
		_, err := fmt.Sscan(line, &name, &trace, &span)
		check(t, err)
		eventually.True(t, "the node has continued the span "+line, func() bool {
			received.mu.Lock()
			defer received.mu.Unlock()
			return hasRequest(received.traces[trace], span, name)
		})
	}
}

func hasRequest(trace []*tracepb.Span, parent, name string) bool {
	for _, span := range trace {
		if fmt.Sprintf("%x", span.ParentSpanId) != parent {
			continue
		}
		has := map[string]string{}
		for _, a := range span.Attributes {
			has[a.Key] = a.Value.GetStringValue()
		}
		_, isNumbered := has["diarchy.number"]
		if has["diarchy.name"] == name && has["diarchy.caller"] == "127.0.0.1" && isNumbered == (name != "open-session") {
			return true
		}
		if hasRequest(trace, fmt.Sprintf("%x", span.SpanId), name) {
			return true
		}
	}
	return false
}

// A receiver takes spans by OTLP.
type receiver struct {
	t      *testing.T
	mu     sync.Mutex
	traces map[string][]*tracepb.Span
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	var m collector.ExportTraceServiceRequest
	body, err := io.ReadAll(req.Body)
	if err != nil || proto.Unmarshal(body, &m) != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	if strings.Contains(string(body), "private") {
		r.t.Errorf("a span has a key or value: %v", &m)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, node := range m.ResourceSpans {
		for _, scope := range node.ScopeSpans {
			for _, span := range scope.Spans {
				id := fmt.Sprintf("%x", span.TraceId)
				r.traces[id] = append(r.traces[id], span)
			}
		}
	}
}
