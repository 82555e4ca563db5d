package server_test

import (
	"context"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/server"
)

// waitNamer refuses every wait with the name of its client.
type waitNamer struct{ service.Service }

func (waitNamer) NextEvents(_ context.Context, _ string, q service.EventQuery) (service.EventPage, error) {
	return service.EventPage{}, engine.ErrConflict.Because("a wait of (%s)", q.Client)
}

func (waitNamer) AwaitCalls(_ context.Context, _ string, c service.Calls) ([]service.CallEnd, error) {
	return nil, engine.ErrConflict.Because("a wait of (%s)", c.Client)
}

// The node shares the waits that it passes on by these names.
func TestWaitsNameTheirClient(t *testing.T) {
	p := serve(t, func(c *server.Config) { c.Service = waitNamer{Service: c.Service} })
	p.want(p.do("PUT", "/v1/groups/orders/kv/k", "v"), 200, "")
	for _, path := range []string{"/events?topic=a", "/sessions/" + deskSession + "/calls/1", "/kv/k?index=1&changed=true&wait=1s"} {
		if a := p.do("GET", "/v1/groups/orders"+path, ""); !strings.Contains(a.body, "a wait of (") || strings.Contains(a.body, "()") {
			t.Errorf("%s: %s", path, a.body)
		}
	}
}
