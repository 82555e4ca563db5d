package server_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/raftengine"
)

// TestQuota fills a group, and makes room in both ways.
func TestQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, nodes := serveKV(t, raftengine.Driver(), 3)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		spec := service.GroupSpec{Name: "orders", Nodes: []engine.NodeID{"n1", "n2"}, Quota: 10_000}
		must(nodes[0].Node.Ensure(ctx, spec))
		cl, err := client.New(client.Config{Addresses: []string{nodes[1].Info.ClientAddr}, Dial: c.Dial})
		must(nil, err)
		defer cl.Close()
		g, value := cl.Group("orders"), make([]byte, 4399) // an item of 4,500 bytes
		expectFull := func() {
			t.Helper()
			if _, err := g.KV().Put(ctx, "refused", value, 0); !errors.Is(err, client.ErrOverQuota) || !errors.Is(err, client.ErrRefused) || client.ExitCode(err) != 1 {
				t.Fatalf("put: %v", err)
			}
		}
		must(g.KV().Put(ctx, "a", value, 0))
		must(g.KV().Put(ctx, "b", value, 0))
		expectFull()

		p := &port{t: t, http: c.HTTP, base: "http://" + nodes[2].Info.ClientAddr}
		r := p.do("PUT", "/v1/groups/orders/kv/refused", string(value))
		if p.want(r, http.StatusInsufficientStorage, pb.CodeOverQuota); !strings.Contains(r.body, "nothing was changed") {
			t.Errorf("the error is %s", r.body)
		}
		p.want(p.do("GET", "/v1/groups/orders/kv/a", ""), 200, "")
		s, err := g.Status(ctx)
		if u := s.GetUsage(); err != nil || u.GetSize() != 9000 || u.GetQuota() != 10_000 || !slices.ContainsFunc(s.GetHealth().GetProblems(), func(p *pb.Problem) bool {
			return p.GetName() == "near-quota" && strings.Contains(p.GetText(), "(90%)") && p.GetCommand() == "diarchy group quota orders 1MiB"
		}) {
			t.Errorf("status %v, %v", s, err)
		}

		must(g.KV().Delete(ctx, "a"))
		must(g.KV().Put(ctx, "c", value, 0))
		expectFull()
		must(nil, g.SetQuota(ctx, 14_000))
		must(g.KV().Put(ctx, "d", value, 0))
		expectFull()
		must(nodes[2].Node.Ensure(ctx, spec)) // the configuration still has the first quota
		expectFull()
		must(nil, g.SetQuota(ctx, 0))
		must(g.KV().Put(ctx, "e", value, 0))
		// A new replica replays the log, and must refuse the same commands.
		must(nil, g.ChangeMembership(ctx, pb.ChangeOp_CHANGE_OP_ADD_LEARNER, "n3", 0, false))
		eventually.True(t, "all replicas have the same usage", func() bool {
			s, err := nodes[0].Node.GroupStatus(ctx, "orders")
			return err == nil && len(s.Replicas) == 3 && !slices.ContainsFunc(s.Replicas, func(r service.ReplicaStatus) bool {
				return r.Usage.Size != 18_000 || r.Usage.Quota != 0
			})
		})
	})
}
