package server_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/typed"
)

// The second node has no replica, so it learns the state machine's declaration from the first.
func TestShopMayBuyButNotRefund(t *testing.T) {
	type till struct{ Sum int }
	const (
		buy, refund  typed.Command[int, int] = "buy", "refund"
		total, audit typed.Query[int, int]   = "total", "audit"
	)
	add := func(s *till, _ *typed.Context, n int) (int, error) { s.Sum += n; return s.Sum, nil }
	get := func(s *till, _ *typed.Context, _ int) (int, error) { return s.Sum, nil }
	synctest.Test(t, func(t *testing.T) {
		c := newTenantsOf(t, func(context.Context) (fsm.Machine, error) {
			return typed.New(typed.Config[till]{Name: "till"},
				typed.OnCommand(buy, add), typed.OnCommand(refund, add), typed.OnQuery(total, get), typed.OnQuery(audit, get)), nil
		})
		c.must(c.admin.AddAccess(c.ctx, &pb.Access{Name: "shop", Rules: []*pb.AccessRule{
			{Right: string(service.MayCommand), Groups: "kv", Keys: "buy"}, {Right: string(service.MayQuery), Groups: "kv", Keys: "total"},
		}}, "shop"))
		synctest.Wait()
		g := c.client(client.Config{Token: "shop"}).Group("kv")
		_, err := buy.Call(c.ctx, g, 1)
		c.must(err)
		_, refunded := refund.Call(c.ctx, g, 100)
		_, audited := audit.Call(c.ctx, g, 0)
		if client.CodeOf(refunded) != pb.CodeDenied || client.CodeOf(audited) != pb.CodeDenied {
			t.Errorf("on a stream: %v, and %v", refunded, audited)
		}
		d, header := door{tenants: c, addr: c.addrs[1], token: "shop"}, http.Header{"Content-Type": {"application/json"}}
		for request, want := range map[string]string{
			`{"buy":1}`: "done denied", `{"total":0}`: "denied done", `{"refund":100}`: "denied denied", `{"buy":1,"refund":100}`: "invalid invalid",
		} {
			_, proposed := d.rpc().Propose(c.ctx, &pb.ProposeRequest{Group: "kv", Data: []byte(request)})
			_, queried := d.rpc().Query(c.ctx, &pb.QueryRequest{Group: "kv", Data: []byte(request)})
			overGRPC := fmt.Sprint(verdictOf(false, proposed), " ", verdictOf(false, queried))
			overHTTP := fmt.Sprint(d.plain("POST", "propose", request, header), " ", d.plain("POST", "query", request, header))
			if overGRPC != want || overHTTP != want {
				t.Errorf("%s as a command and as a query: %s over gRPC and %s over HTTP, want %s", request, overGRPC, overHTTP, want)
			}
		}
		if sum, err := total.Call(c.ctx, g, 0); sum != 3 {
			t.Errorf("the sum is %d, want 3: %v", sum, err)
		}
	})
}
