package server_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
	"google.golang.org/protobuf/proto"
)

// tenants is a cluster of real nodes with the group "kv". Each token is the name of its access, and the
// token file has "admin" and "admin2". The last node has no tokens.
type tenants struct {
	*noderig.Cluster
	t     *testing.T
	ctx   context.Context
	addrs []string
	admin *client.Client
	h2    *http.Transport
}

func newTenants(t *testing.T, names ...string) *tenants {
	return newTenantsOf(t, func(context.Context) (fsm.Machine, error) { return kv.New(), nil }, names...)
}

func newTenantsOf(t *testing.T, machine fsm.Factory, names ...string) *tenants {
	c := &tenants{Cluster: noderig.New(t), t: t}
	for i, tokens := range []string{"admin\nadmin2", "admin\nadmin2", ""} {
		m := c.Serve(framework.NodeConfig{
			Name: fmt.Sprint("n", i+1), Engines: map[string]engine.Driver{"raft": vsrengine.Driver()},
			Machines: func(string, string) (fsm.Factory, error) { return machine, nil },
		}, server.Config{AdminToken: tokens})
		c.addrs = append(c.addrs, m.Info.ClientAddr)
	}
	c.Form()
	var cancel context.CancelFunc
	c.ctx, cancel = context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	first := c.Running()[0]
	_, err := first.Node.Ensure(c.ctx, service.GroupSpec{
		Name: "kv", Machine: "builtin:kv", Replicas: 1, Nodes: []engine.NodeID{first.Info.ID}, Limits: service.Limits{Sessions: 4},
	})
	c.must(err)
	c.h2 = &http.Transport{DialContext: c.Dial, Protocols: new(http.Protocols)}
	c.h2.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(c.h2.CloseIdleConnections)
	c.admin = c.client(client.Config{Token: "admin"})
	for _, name := range names {
		c.must(c.add(&pb.Access{Name: name}))
	}
	return c
}

func (c *tenants) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// client returns a client that reaches only the first node.
func (c *tenants) client(conf client.Config) *client.Client {
	conf.Addresses = []string{"http://" + c.addrs[0]}
	conf.Dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return c.Dial(ctx, network, c.addrs[0])
	}
	cl, err := client.New(conf)
	c.must(err)
	c.t.Cleanup(func() { _ = cl.Close() })
	return cl
}

// add returns when all nodes know the access.
func (c *tenants) add(a *pb.Access) error {
	a.Rules = []*pb.AccessRule{{Right: "write", Groups: "kv"}}
	if err := c.admin.AddAccess(c.ctx, a, a.Name); err != nil {
		return err
	}
	for _, m := range c.Running() {
		for list, changed := m.Node.AccessRules(); !strings.Contains(fmt.Sprint(list), "{"+a.Name+" "); list, changed = m.Node.AccessRules() {
			<-changed
		}
	}
	synctest.Wait()
	return nil
}

// door is one way to a group's sessions. Its methods return an error's code, or else "done" or "duplicate".
type door struct {
	*tenants
	way, addr, token string
}

func (d door) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+d.token)
	return d.h2.RoundTrip(r)
}

func (d door) as(token string) door {
	d.token = token
	return d
}

func (d door) rpc() pb.DiarchyClient {
	return pb.NewDiarchyClient(&http.Client{Transport: d}, "http://"+d.addr, connect.WithGRPC())
}

func (d door) plain(method, path, body string, header http.Header) string {
	r, err := http.NewRequestWithContext(d.ctx, method, "http://"+d.addr+"/v1/groups/kv/"+path, strings.NewReader(body))
	d.must(err)
	r.Header = header
	resp, err := d.RoundTrip(r)
	d.must(err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	d.must(err)
	if resp.StatusCode >= 300 {
		return reply{body: string(b)}.error(d.t).Code
	}
	return verdictOf(resp.Header.Get("Diarchy-Duplicate") != "", nil)
}

func verdictOf(duplicate bool, err error) string {
	var e *connect.Error
	switch {
	case errors.As(err, &e) && len(e.Details()) > 0:
		detail, _ := e.Details()[0].Value()
		return detail.(*pb.Error).GetCode()
	case err != nil:
		return err.Error()
	case duplicate:
		return "duplicate"
	}
	return "done"
}

func (d door) open(id service.SessionID) string {
	if d.way == "HTTP" {
		return d.plain("PUT", fmt.Sprintf("sessions/%x", id), "", http.Header{})
	}
	_, err := d.rpc().OpenSession(d.ctx, &pb.OpenSessionRequest{Group: "kv", Session: id[:]})
	return verdictOf(false, err)
}

func (d door) close(id service.SessionID) string {
	if d.way == "HTTP" {
		return d.plain("DELETE", fmt.Sprintf("sessions/%x", id), "", http.Header{})
	}
	_, err := d.rpc().CloseSession(d.ctx, &pb.CloseSessionRequest{Group: "kv", Session: id[:]})
	return verdictOf(false, err)
}

func (d door) propose(id service.SessionID, seq uint64) string {
	data := kv.Add("n", 1)
	switch d.way {
	case "HTTP":
		return d.plain("POST", "propose", string(data), http.Header{
			"Diarchy-Session": {fmt.Sprintf("%x", id)}, "Diarchy-Seq": {fmt.Sprint(seq)}, "Content-Type": {"application/octet-stream"},
		})
	case "gRPC":
		res, err := d.rpc().Propose(d.ctx, &pb.ProposeRequest{Group: "kv", Data: data, Session: id[:], Seq: seq})
		return verdictOf(res.GetDuplicate(), err)
	}
	return d.stream(&pb.Run{Group: "kv", Session: id[:], Proposals: []*pb.Proposal{{Id: 1, Seq: seq, Data: data}}})
}

func (d door) stream(run *pb.Run) string {
	s, err := d.rpc().Stream(d.ctx)
	d.must(err)
	defer func() { _ = s.CloseResponse() }()
	d.must(errors.Join(s.Send(&pb.StreamRequest{Runs: []*pb.Run{run}}), s.CloseRequest()))
	res, err := s.Receive()
	d.must(err)
	o := res.Runs[0].Outcomes[0]
	if o.Failure != nil {
		return o.Failure.Code
	}
	return verdictOf(o.Duplicate, nil)
}

func (d door) expect(what, got, want string) {
	d.t.Helper()
	if got != want {
		d.t.Errorf("%s at %s: %s: %s, expected %s", d.way, d.addr, what, got, want)
	}
}

// The first node leads the group, and the second forwards.
func TestSessionBelongsToWhoOpenedIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTenants(t, "ann", "bob")
		id := service.SessionID{}
		for _, addr := range c.addrs[:2] {
			for _, way := range []string{"HTTP", "gRPC", "Stream"} {
				id[0]++
				ann := door{c, way, addr, "ann"}
				ann.expect("she opens", ann.open(id), "done")
				ann.expect("her command", ann.propose(id, 1), "done")
				for _, other := range []door{ann.as("bob"), ann.as("admin")} {
					ann.expect("another opens", other.open(id), pb.CodeDenied)
					ann.expect("another asks for her answer", other.propose(id, 1), pb.CodeSessionExpired)
					ann.expect("another takes her next number", other.propose(id, 2), pb.CodeSessionExpired)
					ann.expect("another closes", other.close(id), pb.CodeDenied)
				}
				for i := range byte(5) {
					ann.expect("another fills the table", ann.as("bob").open(service.SessionID{id[0], i + 1}), "done")
				}
				ann.expect("her retry", ann.propose(id, 1), "duplicate")
				ann.expect("her retry at a node without tokens", door{c, "gRPC", c.addrs[2], "ann"}.propose(id, 1), pb.CodeStopped)
				ann.expect("her next command", ann.propose(id, 2), "done")
				ann.expect("she closes", ann.close(id), "done")
				ann.expect("her command afterwards", ann.propose(id, 3), pb.CodeSessionExpired)
			}
		}
	})
}

func TestReplacedTokenLosesNoSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTenants(t, "ann", "client.token_file")
		d, id := door{c, "HTTP", c.addrs[1], "ann"}, service.SessionID{1}
		d.open(id)
		d.expect("the command", d.propose(id, 1), "done")
		for _, next := range []string{"ann2", "ann3"} {
			c.must(c.add(&pb.Access{Name: next, Owner: d.token}))
			c.must(c.admin.RemoveAccess(c.ctx, d.token))
			d = d.as(next)
			d.expect("the retry of "+next, d.propose(id, 1), "duplicate")
		}
		if err := c.add(&pb.Access{Name: "ann4", Owner: "anne"}); !errors.Is(err, client.ErrInvalid) {
			t.Errorf("a misspelt name: %v", err)
		}
		d, id = d.as("admin"), service.SessionID{2}
		d.open(id)
		d.expect("the command", d.propose(id, 1), "done")
		d.expect("the retry with the file's other token", d.as("admin2").propose(id, 1), "duplicate")
		d.expect("an access with the name of the setting", d.as("client.token_file").propose(id, 1), pb.CodeSessionExpired)
	})
}

func TestRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTenants(t, "bob")
		c.must(c.add(&pb.Access{Name: "ann", RateLimit: proto.Uint32(1)}))
		c.must(c.admin.UpdateAccess(c.ctx, &pb.Access{Name: "ann", Rules: []*pb.AccessRule{{Right: "write", Groups: "k*"}}})) // the limit stays
		for i, way := range []string{"HTTP", "gRPC", "Stream"} {
			ann, id := door{c, way, c.addrs[0], "ann"}, service.SessionID{byte(i + 1)}
			time.Sleep(time.Second) // the bubble's time
			ann.expect("her first request", ann.open(id), "done")
			ann.expect("her second", ann.propose(id, 1), pb.CodeRateLimited)
			ann.expect("her read", ann.stream(&pb.Run{Group: "kv", Reads: []*pb.Read{{Id: 1, Data: kv.GetQuery("n")}}}), pb.CodeRateLimited)
			ann.expect("another token", ann.as("bob").open(service.SessionID{9}), "done")
			ann.expect("at another node", door{c, way, c.addrs[1], "ann"}.propose(id, 1), "done")
			time.Sleep(time.Second)
			ann.expect("a second later", ann.propose(id, 1), "duplicate")
		}
		c.must(c.admin.UpdateAccess(c.ctx, &pb.Access{Name: "ann", RateLimit: proto.Uint32(0)}))
		synctest.Wait()
		if ann := (door{c, "HTTP", c.addrs[0], "ann"}); ann.open(service.SessionID{8}) != "done" || ann.open(service.SessionID{8, 1}) != "done" {
			t.Fatal("the limit was not removed")
		}
	})
}

// The time here is the bubble's, so it does not depend on the computer.
func TestClientFollowsARateLimit(t *testing.T) {
	const rate, commands = 50, 250
	for _, ordered := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := newTenants(t)
			c.must(c.add(&pb.Access{Name: "ann", RateLimit: proto.Uint32(rate)}))
			var retries atomic.Int64
			g := c.client(client.Config{Token: "ann", OnRetry: func(*client.Error) { retries.Add(1) }}).Group("kv")
			s, err := g.OpenSession(client.SessionOptions{Ordered: ordered})
			c.must(err)
			began := time.Now()
			var first sync.Once
			var calls sync.WaitGroup
			for range commands {
				calls.Go(func() {
					if _, err := s.Propose(c.ctx, kv.Add("n", 1)); err != nil {
						first.Do(func() { t.Error(err) })
					}
				})
			}
			calls.Wait()
			took, least := time.Since(began), (commands-rate)*time.Second/rate
			t.Logf("ordered %v: %v, %d retries", ordered, took, retries.Load())
			if took < least || took > 5*least || retries.Load() > 30*commands {
				t.Errorf("ordered %v: %v and %d retries, where the limit allows %v", ordered, took, retries.Load(), least)
			}
		})
	}
}

// A client with a zone needs the places of its groups' replicas, and may not learn of other groups.
func TestListOfNodesHasOnlyTheTokensGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTenants(t, "ann")
		ann := c.client(client.Config{Token: "ann"})
		_, err := ann.Group("kv").Query(c.ctx, kv.GetQuery("n"), client.ReadOptions{}) // waits until the replica runs
		c.must(err)
		nodes, err := ann.Nodes(c.ctx)
		c.must(err)
		var hosted []string
		for _, n := range nodes {
			hosted = append(hosted, fmt.Sprintf("%s%v%s", n.Name, n.Groups, n.PeerAddr))
		}
		if got := strings.Join(hosted, " "); got != "n1[kv] n2[] n3[]" {
			t.Error(got)
		}
	})
}
