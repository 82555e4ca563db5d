package server_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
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
	"github.com/diarchy/diarchy/vsrengine"
)

// TestSwitchEngine moves a group to vsr with the Go client, and back by HTTP.
func TestSwitchEngine(t *testing.T) {
	audits := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := noderig.New(t)
		for i := range 3 {
			name, engines := fmt.Sprint("n", i+1), map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()}
			if i < 2 {
				engines["rare"] = raftengine.Driver()
			}
			c.Serve(framework.NodeConfig{Name: name, Engines: engines, Machines: func(string, string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return kv.New(), nil }, nil
			}}, server.Config{Version: "test", AuditFile: filepath.Join(audits, name)})
		}
		c.Form()
		node := c.Running()[0]
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := node.Node.Ensure(ctx, service.GroupSpec{Name: "orders", Machine: "builtin:kv", Replicas: 3}); err != nil {
			t.Fatal(err)
		}
		cl, err := client.New(client.Config{Addresses: []string{node.Info.ClientAddr}, Dial: c.Dial})
		if err != nil {
			t.Fatal(err)
		}
		defer cl.Close()
		p := &port{t: t, http: c.HTTP, base: "http://" + node.Info.ClientAddr}
		p.want(p.do("PUT", "/v1/groups/orders/kv/a", "1"), 200, "")
		switchWithClient(ctx, t, cl.Group("orders"))
		switchByHTTP(p)
		eventually.True(t, "the audit log says what the route was asked for", func() bool {
			b, _ := os.ReadFile(filepath.Join(audits, "n1"))
			return strings.Contains(string(b), `"what":"PUT /v1/groups/orders/switch","request":{"group":"orders","to":{"engine":"raft"},"wait":true},"result":"done"`)
		})
	})
}

func switchWithClient(ctx context.Context, t *testing.T, g *client.Group) {
	eventually.True(t, "nothing stands in the way", func() bool {
		rep, err := g.SwitchEngine(ctx, client.SwitchOptions{Engine: "vsr", DryRun: true})
		return err == nil && len(rep.Obstacles) == 0 && !rep.Finished
	})
	// The client may ask n3 itself, which calls the engine unknown.
	if _, err := g.SwitchEngine(ctx, client.SwitchOptions{Engine: "rare"}); !errors.Is(err, client.ErrConflict) && client.CodeOf(err) != pb.CodeInvalid {
		t.Errorf("a switch with an obstacle: %v", err)
	}
	rep, err := g.SwitchEngine(ctx, client.SwitchOptions{Engine: "vsr", Options: map[string]string{"pipeline": "4"}, Wait: true})
	if err != nil || !rep.Finished || rep.From.Engine != "raft" || rep.To.Options["pipeline"] != "4" {
		t.Fatalf("the switch: %v, %v", rep, err)
	}
	s, err := g.Status(ctx)
	if err != nil || s.Info.Era != 1 || s.Info.Switch != nil || s.Info.Spec.Engine != "vsr" || s.Replicas[0].Era.GetNumber() != 1 {
		t.Errorf("the status: %v, %v", s, err)
	}
}

func switchByHTTP(p *port) {
	const path = "/v1/groups/orders/switch"
	expect := func(method, path, body string, status int, code, text string) {
		p.t.Helper()
		r := p.do(method, path, body)
		if p.want(r, status, code); !strings.Contains(r.body, text) {
			p.t.Errorf("%s %s %s: %s lacks %s", method, path, body, r.body, text)
		}
	}
	for _, body := range []string{"", "raft", `{"engin": "raft"}`, `{"engine": "raft"} {}`, `{"options": {"pipeline": 4}}`} {
		expect("PUT", path, body, http.StatusBadRequest, pb.CodeInvalid, "expected JSON")
	}
	expect("PUT", path+"?dry_run", `{"engine": "rare"}`, http.StatusOK, "", "n3 has no engine")
	expect("PUT", path, `{"engine": "rare"}`, http.StatusConflict, pb.CodeConflict, "nothing was changed")
	expect("DELETE", path, "", http.StatusOK, "", "vsr")
	expect("PUT", path, `{"engine": "raft"}`, http.StatusAccepted, "", "raft")
	expect("PUT", path+"?wait=1m", `{"engine": "raft"}`, http.StatusOK, "", "true")
	expect("GET", "/v1/groups/orders/kv/a", "", http.StatusOK, "", "1")
}
