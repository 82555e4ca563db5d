package server

import (
	"context"
	"net/http/httptest"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

// TestTracedRoute: a watch must count as a stream. A stream gets no span of its own,
// because the span would last for days, and be lost when the node stops.
func TestTracedRoute(t *testing.T) {
	s, err := New(Config{Service: servertest.New(t, 1).Node(0)})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Close(context.Background()) }()
	for path, want := range map[string]bool{"/v1/groups/g/kv": false, "/v1/groups/g/kv?watch&prefix=a": true} {
		route, stream := s.tracedRoute(httptest.NewRequest("GET", path, nil), false)
		if route != "/v1/groups/{group}/kv" || stream != want {
			t.Errorf("%s: route %q, stream %v", path, route, stream)
		}
	}
}
