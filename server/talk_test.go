package server_test

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/desk"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// talking is a real node in a bubble, with the group "desk". The token "ann" may write all of it, and "bob"
// what begins with "a/".
type talking struct {
	t    *testing.T
	rig  *noderig.Cluster
	node *framework.Node
	base string
	web  *http.Client
}

const deskPath, deskSession = "/v1/groups/desk", "000102030405060708090a0b0c0d0e0f"

func whileTalking(t *testing.T, test func(*testing.T, *talking)) {
	synctest.Test(t, func(t *testing.T) {
		rig := noderig.New(t)
		m := rig.Serve(framework.NodeConfig{
			Name: "n1", Engines: map[string]engine.Driver{"vsr": vsrengine.Driver()}, SystemEngine: "vsr",
			Machines: func(string, string) (fsm.Factory, error) { return desk.New, nil },
		}, server.Config{AdminToken: "admin", BudgetBytes: 1 << 20})
		rig.Form()
		if _, err := m.Node.Ensure(t.Context(), service.GroupSpec{Name: "desk", Engine: "vsr", Replicas: 1}); err != nil {
			t.Fatal(err)
		}
		for name, keys := range map[string]string{"ann": "", "bob": "a/"} {
			hash := sha256.Sum256([]byte(name))
			eventually.NoError(t, "a token", func() error {
				return m.Node.SetAccess(t.Context(), service.Grant{Name: name, Token: hash[:], Rules: []service.AccessRule{{Right: service.MayWrite, Groups: "desk", Keys: keys}}})
			})
		}
		synctest.Wait()
		n := &talking{t, rig, m.Node, "http://" + m.Info.ClientAddr, rig.HTTP}
		n.do("")
		test(t, n)
	})
}

func (n *talking) begin(token, method, path string, body []byte, headers ...string) *http.Response {
	n.t.Helper()
	r, err := http.NewRequestWithContext(n.t.Context(), method, n.base+path, strings.NewReader(string(body)))
	if err != nil {
		n.t.Fatal(err)
	}
	for _, h := range append(headers, "Authorization: Bearer "+token, "Content-Type: application/octet-stream") {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Set(name, value)
	}
	res, err := n.web.Do(r)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { res.Body.Close() })
	return res
}

func (n *talking) want(res *http.Response, status int, parts ...string) http.Header {
	n.t.Helper()
	body, err := io.ReadAll(res.Body)
	for _, part := range append(parts, "") {
		if err != nil || res.StatusCode != status || !strings.Contains(string(body), part) {
			n.t.Fatalf("%s %s: %d %s, %v; expected %d with %q", res.Request.Method, res.Request.URL, res.StatusCode, body, err, status, part)
		}
	}
	return res.Header
}

func (n *talking) do(command string) http.Header {
	n.t.Helper()
	return n.want(n.begin("ann", "POST", deskPath+"/propose", desk.Command(command)), 200)
}

func (n *talking) inSession(seq int, command, query string) *http.Response {
	return n.begin("ann", "POST", deskPath+"/propose"+query, desk.Command(command), "Diarchy-Session: "+deskSession, fmt.Sprint("Diarchy-Seq: ", seq))
}

func TestLaterAnswersOverHTTP(t *testing.T) {
	whileTalking(t, func(t *testing.T, n *talking) {
		session := deskPath + "/sessions/" + deskSession
		n.want(n.begin("ann", "PUT", session+"?ttl=1ms", nil), 400)
		n.want(n.begin("ann", "PUT", session+"?ttl=1m", nil), 204)
		n.want(n.inSession(1, "who", ""), 200, `"ann"`)

		time.AfterFunc(20*time.Second, func() { n.do("answer job") }) // later than a command's own timeout
		n.want(n.inSession(2, "wait", ""), 200, `"job"`)

		call := n.want(n.inSession(3, "wait", "?wait=1s"), 408, `"waiting"`, `"happened":"yes"`).Get("Location")
		n.want(n.begin("ann", "GET", call+"?wait=1s", nil), 408)
		n.want(n.begin("bob", "GET", call, nil), 410, "result_gone")
		n.want(n.begin("bob", "DELETE", call, nil), 410)
		n.do("refuse sold out")
		n.want(n.begin("ann", "GET", call, nil), 422, "sold out")
		n.want(n.begin("ann", "DELETE", call, nil), 422, "sold out")
		n.want(n.inSession(3, "wait", ""), 422, "sold out")

		call = n.want(n.inSession(4, "wait", "?wait=1s"), 408).Get("Location")
		n.want(n.begin("ann", "DELETE", call, nil), 204)
		n.want(n.begin("ann", "GET", call, nil), 410, "given_up")
		n.want(n.begin("ann", "GET", session+"/calls/x", nil), 400)

		n.want(n.begin("bob", "POST", session+"/keepalive", nil), 410)
		n.want(n.begin("ann", "POST", session+"/keepalive", nil), 204)
		n.want(n.inSession(5, "wait", "?wait=59s"), 408)
		n.want(n.inSession(5, "wait", ""), 410, "session_expired", `"happened":"yes"`)
		n.want(n.begin("ann", "POST", session+"/keepalive", nil), 410)
	})
}

func TestEventsOverHTTP(t *testing.T) {
	whileTalking(t, func(t *testing.T, n *talking) {
		type line struct{ Topic, JSON, Position string }
		reader := func(res *http.Response) func() line {
			lines := json.NewDecoder(res.Body)
			return func() (l line) {
				t.Helper()
				if err := lines.Decode(&l); err != nil || l.Position == "" {
					t.Fatalf("%s: %+v, %v", res.Status, l, err)
				}
				return l
			}
		}
		next := reader(n.begin("ann", "GET", deskPath+"/events?prefix=a", nil))
		start := next()
		first := n.do("emit a1 one")
		n.do("emit b two")
		n.do("emit a2 three")
		one, three, idle := next(), next(), next()
		if start.Topic != "" || one.JSON != "one" || three.Topic != "a2" || idle.Topic != "" {
			t.Errorf("%+v, %+v, %+v, %+v", start, one, three, idle)
		}
		if l := reader(n.begin("ann", "GET", deskPath+"/events?topic=b&after="+start.Position, nil))(); l.JSON != "two" {
			t.Errorf("after a position: %+v", l)
		}
		if l := reader(n.begin("ann", "GET", deskPath+"/events?prefix=", nil, "Diarchy-Index: "+first.Get("Diarchy-Index"), "Diarchy-History: "+first.Get("Diarchy-History")))(); l.JSON != "two" {
			t.Errorf("after a command: %+v", l)
		}
		again := n.begin("ann", "GET", deskPath+"/events?prefix=a&after="+start.Position, nil, "Accept: text/event-stream", "Last-Event-ID: "+one.Position)
		if id, err := bufio.NewReader(again.Body).ReadString('\n'); id != "id: "+three.Position+"\n" {
			t.Errorf("a browser continues with %q, %v", id, err)
		}
		for _, query := range []string{"", "?topic=a&prefix=a", "?topic=a&after=1.x", "?topic=" + strings.Repeat("a", fsm.TopicBytesMax+1)} {
			n.want(n.begin("ann", "GET", deskPath+"/events"+query, nil), 400)
		}
		n.want(n.begin("ann", "GET", "/v1/groups/none/events?topic=a", nil), 403)
		n.want(n.begin("admin", "GET", "/v1/groups/none/events?topic=a&after=1", nil), 404)
	})
}

// follow begins to follow events over gRPC, and waits for the first message.
func follow(ctx context.Context, rpc pb.DiarchyClient, token string, m *pb.EventsRequest) error {
	ctx, call := connect.NewClientContext(ctx)
	call.RequestHeader().Set("Authorization", "Bearer "+token)
	s, err := rpc.Events(ctx, m)
	if err == nil && !s.Receive() {
		defer s.Close()
		return s.Err()
	}
	return err
}

func (n *talking) rpc() (pb.DiarchyClient, *http.Client) {
	h2 := &http.Transport{DialContext: n.rig.Dial, Protocols: new(http.Protocols)}
	h2.Protocols.SetUnencryptedHTTP2(true)
	n.t.Cleanup(func() {
		time.Sleep(time.Second) // in the bubble: until the streams have ended
		h2.CloseIdleConnections()
	})
	c := &http.Client{Transport: h2}
	return pb.NewDiarchyClient(c, n.base, connect.WithGRPC()), c
}

func TestAccessRulesApplyByTopic(t *testing.T) {
	whileTalking(t, func(t *testing.T, n *talking) {
		rpc, _ := n.rpc()
		for topic, allowed := range map[string]bool{"a/": true, "a/1": true, "a": false, "b/": false, "": false} {
			for _, how := range []string{"topic", "prefix"} {
				res := n.begin("bob", "GET", deskPath+"/events?"+how+"="+topic, nil)
				err := follow(t.Context(), rpc, "bob", &pb.EventsRequest{Group: "desk", Topic: []byte(topic), Prefix: how == "prefix"})
				if (res.StatusCode == 200) != allowed || (err == nil) != allowed || !allowed && connect.CodeOf(err) != connect.CodePermissionDenied {
					t.Errorf("%s %q: %s, %v", how, topic, res.Status, err)
				}
			}
		}
		running := n.begin("bob", "GET", deskPath+"/events?prefix=a/", nil)
		if err := n.node.RemoveAccess(t.Context(), "bob"); err != nil {
			t.Fatal(err)
		}
		n.want(running, 200, "have changed")
	})
}

func TestFollowersLeaveRoomForCommands(t *testing.T) {
	whileTalking(t, func(t *testing.T, n *talking) {
		rpc, sameConnection := n.rpc()
		var err error
		for followers := 0; err == nil; followers++ {
			if err = follow(t.Context(), rpc, "ann", &pb.EventsRequest{Group: "desk"}); followers > 1000 {
				t.Fatal("no limit")
			}
		}
		if _, e := detail(t, err); e.Code != pb.CodeBusy {
			t.Errorf("past the limit: %v", err)
		}
		n.web = sameConnection
		n.do("")
	})
}

func TestAnswerThatIsReadyNeedsNoRoomToWait(t *testing.T) {
	whileTalking(t, func(t *testing.T, n *talking) {
		n.want(n.begin("ann", "PUT", deskPath+"/sessions/"+deskSession+"?ttl=1m", nil), 204)
		call := n.want(n.inSession(1, "wait", "?wait=1s"), 408).Get("Location")
		rpc, sameConnection := n.rpc()
		for follow(t.Context(), rpc, "ann", &pb.EventsRequest{Group: "desk"}) == nil {
		}
		n.web = sameConnection
		n.want(n.begin("ann", "GET", call, nil), 429, `"busy"`)
		n.do("answer job")
		n.want(n.begin("ann", "GET", call, nil), 200, `"job"`)
	})
}
