//go:build unix

package monitoring

import (
	"bytes"
	"compress/gzip"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"

	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// received has the spans that the nodes have sent, by trace.
var received = struct {
	sync.Mutex
	spans map[string][]*tracepb.Span
}{spans: map[string][]*tracepb.Span{}}

// receiveTraces starts an OTLP receiver on 127.0.0.1. Nodes that tests start afterwards send
// their traces to this receiver.
func receiveTraces() (stop func()) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body := io.Reader(r.Body)
		if r.Header.Get("Content-Encoding") == "gzip" {
			if z, err := gzip.NewReader(body); err == nil {
				body = z
			}
		}
		b, err := io.ReadAll(body)
		m := &collector.ExportTraceServiceRequest{}
		if err != nil || r.URL.Path != "/v1/traces" || proto.Unmarshal(b, m) != nil {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		received.Lock()
		defer received.Unlock()
		for _, node := range m.ResourceSpans {
			for _, scope := range node.ScopeSpans {
				for _, span := range scope.Spans {
					id := hex.EncodeToString(span.TraceId)
					received.spans[id] = append(received.spans[id], span)
				}
			}
		}
	}))
	for k, v := range map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": s.URL, "OTEL_BSP_SCHEDULE_DELAY": "100"} {
		if err := os.Setenv(k, v); err != nil {
			panic(err)
		}
	}
	return s.Close
}

// testTraces sends commands with a traceparent, and waits for the spans of each trace.
func testTraces(t *testing.T, cl *dev.Cluster) {
	const route = "/v1/groups/{group}/kv/{key...}"
	status, err := cl.Status(t.Context(), "on-raft")
	if err != nil {
		t.Fatal(err)
	}
	for i, n := range cl.Nodes {
		stages := "replicate wait execute"
		for _, r := range status.GetReplicas() {
			if r.GetName() == n.Name && r.GetNode() != status.GetLeader() {
				stages = "forward " + stages
			}
		}
		unsampled, sampled, rpc := fmt.Sprintf("%031da", i+1), fmt.Sprintf("%031db", i+1), fmt.Sprintf("%031dc", i+1)
		send(t, n, unsampled, "00", http.MethodPut, "/v1/groups/on-raft/kv/key", "value")
		send(t, n, sampled, "01", http.MethodPut, "/v1/groups/on-raft/kv/key", "value")
		awaitSpans(t, sampled, "PUT "+route, "write on-raft", stages)
		send(t, n, rpc, "01", http.MethodPost, "/diarchy.v1.Diarchy/Propose", `{"group": "on-raft", "data": "eA=="}`)
		awaitSpans(t, rpc, "POST /diarchy.v1.Diarchy/Propose", "write on-raft", stages)
		received.Lock()
		if len(received.spans[unsampled]) > 0 {
			t.Errorf("%s sent spans of a trace that is not sampled", n.Name)
		}
		received.Unlock()
	}
}

const callerSpan = "00000000000000ff"

func send(t *testing.T, n *dev.Node, trace, flags, method, path, body string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, "http://"+n.ClientAddr()+path, bytes.NewReader([]byte(body)))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Traceparent", "00-"+trace+"-"+callerSpan+"-"+flags)
	if strings.HasPrefix(body, "{") {
		req.Header.Set("Content-Type", "application/json")
	}
	answer, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if text, _ := io.ReadAll(answer.Body); answer.StatusCode != http.StatusOK && answer.StatusCode != http.StatusNoContent {
		t.Fatalf("%s %s: %s: %s", method, path, answer.Status, text)
	}
}

// awaitSpans waits until a trace has the spans with the given names. The request's span must
// be the parent of the command's span.
func awaitSpans(t *testing.T, trace, request, command, stages string) {
	t.Helper()
	eventually.NoError(t, "the spans arrive", func() error {
		received.Lock()
		defer received.Unlock()
		parents := map[string]string{} // names of spans, and the ids of their parents
		ids := map[string]string{}
		for _, s := range received.spans[trace] {
			parents[s.Name], ids[s.Name] = hex.EncodeToString(s.ParentSpanId), hex.EncodeToString(s.SpanId)
		}
		for _, name := range strings.Fields(stages) {
			if ids[name] == "" {
				return fmt.Errorf("trace %s has no span %q: %v", trace, name, ids)
			}
		}
		if parents[request] != callerSpan || ids[request] == "" || parents[command] != ids[request] {
			return fmt.Errorf("the parents in trace %s are wrong: %v", trace, parents)
		}
		return nil
	})
}
