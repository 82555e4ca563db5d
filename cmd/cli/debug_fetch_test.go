package cli

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
)

func TestDebugThroughALoadBalancer(t *testing.T) {
	cluster := servertest.New(t, 3)
	var backends []http.Handler // n3 is down
	for i := range 2 {
		s, err := server.New(server.Config{Service: cluster.Node(i)})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close(context.Background())
		backends = append(backends, s)
	}
	for _, parameter := range []string{"node_id", "unknown_to_earlier_releases"} {
		var requests atomic.Int32
		balancer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.URL.RawQuery = strings.Replace(r.URL.RawQuery, "node_id", parameter, 1)
			backends[min(requests.Add(1)/3, 1)].ServeHTTP(w, r) // two requests go to n1, the others to n2
		}))
		defer balancer.Close()
		f := debugFetcher{target: &target{addr: balancer.Listener.Addr().String()}, tries: 5}
		for i, reached := range []bool{parameter == "node_id", true, false} {
			requests.Store(0)
			n := cluster.Node(i).Self()
			part, err := f.fetch(t.Context(), &pb.NodeInfo{Id: string(n.ID), Self: i == 0})
			if (err == nil) != reached || bytes.Contains(part, []byte(`"id": "`+n.ID)) != reached {
				t.Errorf("%s, %s: %d bytes, %v", parameter, n.Name, len(part), err)
			}
		}
	}
}
