package server_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
)

func (d door) proposeWithKey(key string, data []byte) string {
	switch d.way {
	case "HTTP":
		return d.plain("POST", "propose", string(data), http.Header{"Idempotency-Key": {key}, "Content-Type": {"application/octet-stream"}})
	case "gRPC with the header":
		return d.proposeWithBoth(key, "", data)
	case "gRPC":
		res, err := d.rpc().Propose(d.ctx, &pb.ProposeRequest{Group: "kv", Data: data, IdempotencyKey: key})
		return verdictOf(res.GetDuplicate(), err)
	}
	return d.stream(&pb.Run{Group: "kv", Proposals: []*pb.Proposal{{Id: 1, Data: data, IdempotencyKey: key}}})
}

func (d door) proposeWithBoth(header, field string, data []byte) string {
	ctx, call := connect.NewClientContext(d.ctx)
	call.RequestHeader().Set("Idempotency-Key", header)
	res, err := d.rpc().Propose(ctx, &pb.ProposeRequest{Group: "kv", Data: data, IdempotencyKey: field})
	if h := call.ResponseHeader(); err == nil && (h.Get("Diarchy-Idempotent") != "true" || (h.Get("Diarchy-Duplicate") == "true") != res.Duplicate) {
		return fmt.Sprint("the headers ", h)
	}
	return verdictOf(res.GetDuplicate(), err)
}

// The first node leads the group, and the second forwards.
func TestIdempotencyKeyBelongsToAnIdentity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, add := newTenants(t, "ann", "bob"), kv.Add("n", 1)
		c.must(c.add(&pb.Access{Name: "ann2", Owner: "ann"}))
		for i, addr := range c.addrs[:2] {
			for _, way := range []string{"HTTP", "gRPC", "gRPC with the header", "Stream"} {
				ann, key := door{c, way, addr, "ann"}, way+addr
				ann.expect("her command", ann.proposeWithKey(key, add), "done")
				ann.expect("her repeat", ann.proposeWithKey(key, add), "duplicate")
				ann.expect("at the other node", door{c, "HTTP", c.addrs[1-i], "ann"}.proposeWithKey(key, add), "duplicate")
				ann.expect("with her next token", ann.as("ann2").proposeWithKey(key, add), "duplicate")
				ann.expect("another command", ann.proposeWithKey(key, kv.Add("n", 2)), pb.CodeKeyReused)
				for _, other := range []door{ann.as("bob"), ann.as("admin")} {
					ann.expect("the same key from "+other.token, other.proposeWithKey(key, add), "done")
				}
				ann.expect("a long key", ann.proposeWithKey(strings.Repeat("k", 256), add), pb.CodeInvalid)
			}
		}
		d, conflict := door{c, "gRPC", c.addrs[1], "ann"}, kv.CAS("n", 0, nil, 0)
		for _, duplicate := range []bool{false, true} {
			res, err := d.rpc().Propose(c.ctx, &pb.ProposeRequest{Group: "kv", Data: conflict, IdempotencyKey: "rejected"})
			if res.GetError() == "" || res.GetDuplicate() != duplicate {
				t.Errorf("a rejection: %v, %v", res, err)
			}
		}
		d.expect("a header and a field that differ", d.proposeWithBoth("one", "other", add), pb.CodeInvalid)
		d.expect("a header and a field that agree", d.proposeWithBoth("one", "one", add), "done")
		d.expect("the field alone", d.proposeWithKey("one", add), "duplicate")
		d.expect("an empty header", d.proposeWithBoth("", "", add), pb.CodeInvalid)
		d.expect("two keys", d.plain("PUT", "kv/a", "", http.Header{"Idempotency-Key": {"a", "b"}}), pb.CodeInvalid)
	})
}

func TestIdempotencyKeyHeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var free atomic.Int64
		free.Store(8 << 30)
		c := noderig.New(t)
		m := c.Serve(framework.NodeConfig{
			Name: "n1", Engines: map[string]engine.Driver{"raft": raftengine.Driver()},
			Machines: func(string, string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return kv.New(), nil }, nil
			},
			Memory: func() service.Room {
				return service.Room{Limit: "GOMEMLIMIT", Size: 8 << 30, Free: free.Load(), Reserve: 2 << 30}
			},
		}, server.Config{})
		c.Form()
		if _, err := m.Node.Ensure(t.Context(), service.GroupSpec{Name: "kv", Machine: "builtin:kv", Replicas: 1}); err != nil {
			t.Fatal(err)
		}
		p := &port{t: t, http: c.HTTP, base: "http://" + m.Info.ClientAddr + "/v1/groups/kv/kv"}
		for _, w := range []struct {
			key, method, path, body string
			status                  int
		}{
			{"claim", "PUT", "/seat?cas=0", "ada", http.StatusOK},
			{"too late", "PUT", "/seat?cas=0", "bob", http.StatusConflict},
			{"cancel", "DELETE", "/seat", "", http.StatusOK},
			{"count", "POST", "", "if absent n then add n 1", http.StatusOK},
		} {
			send := func(duplicate string) string {
				r := p.want(p.do(w.method, w.path, w.body, "Idempotency-Key: "+w.key, "Content-Type: application/json"), w.status, "")
				if r.header.Get("Diarchy-Idempotent") != "true" || r.header.Get("Diarchy-Duplicate") != duplicate {
					t.Errorf("%s: the headers are %v", w.key, r.header)
				}
				return r.body
			}
			if first, repeat := send(""), send("true"); first != repeat {
				t.Errorf("%s: first %s, then %s", w.key, first, repeat)
			}
		}
		if e := p.want(p.do("PUT", "/seat", "eve", "Idempotency-Key: cancel"), http.StatusUnprocessableEntity, pb.CodeKeyReused).error(t); e.Index != 3 || e.Happened != "no" {
			t.Errorf("the key of command 3 with other bytes: %+v", e)
		}
		for _, key := range []string{"", `""`} {
			p.want(p.do("PUT", "/seat", "", "Idempotency-Key: "+key), http.StatusBadRequest, pb.CodeInvalid)
		}
		for _, r := range []reply{
			p.do("DELETE", "?prefix=n", "", "Idempotency-Key: k"),
			p.do("PUT", "/seat?hold=lock", "", "Idempotency-Key: k", "Diarchy-Session: "+strings.Repeat("01", 16), "Diarchy-Seq: 1"),
		} {
			if !strings.Contains(p.want(r, http.StatusBadRequest, pb.CodeInvalid).body, "takes no Idempotency-Key") {
				t.Error(r.body)
			}
		}

		awaitPut := func(status int) {
			eventually.True(t, "a put gets "+http.StatusText(status), func() bool { return p.do("PUT", "/probe", "").status == status })
		}
		free.Store(0)
		awaitPut(http.StatusInsufficientStorage)
		p.want(p.do("PUT", "/seat?cas=0", "ada", "Idempotency-Key: claim"), http.StatusOK, "")
		p.want(p.do("PUT", "/seat?cas=0", "eve", "Idempotency-Key: new"), http.StatusInsufficientStorage, pb.CodeNoRoom)
		free.Store(8 << 30)
		awaitPut(http.StatusOK)
		p.want(p.do("PUT", "/seat?cas=0", "eve", "Idempotency-Key: new"), http.StatusOK, "")
	})
}

// withoutKeys is a node of a cluster whose feature level has no idempotency keys.
type withoutKeys struct{ service.Service }

func (withoutKeys) CheckKeys(context.Context) error { return engine.ErrUnsupported }

func TestIgnoredIdempotencyKeyIsNotConfirmed(t *testing.T) {
	p := serve(t, func(c *server.Config) { c.Service = withoutKeys{c.Service} })
	if r := p.want(p.do("PUT", "/v1/groups/orders/kv/a", "1", "Idempotency-Key: k"), http.StatusOK, ""); r.header.Get("Diarchy-Idempotent") != "" {
		t.Errorf("the headers are %v", r.header)
	}
}
