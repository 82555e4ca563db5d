package server

import (
	"bufio"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

func hashOf(token string) []byte {
	h := sha256.Sum256([]byte(token))
	return h[:]
}

// fakeRules is a node with access rules.
type fakeRules struct {
	*servertest.Node
	mu      sync.Mutex
	list    []service.Grant
	changed chan struct{}
}

func (f *fakeRules) set(list ...service.Grant) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.list = list
	if f.changed != nil {
		close(f.changed)
	}
	f.changed = make(chan struct{})
}

func (f *fakeRules) AccessRules() ([]service.Grant, <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.list, f.changed
}

func (f *fakeRules) SetAccess(_ context.Context, g service.Grant) error {
	f.set(append(slices.Clone(f.list), g)...)
	return nil
}

func (f *fakeRules) RemoveAccess(_ context.Context, name string) error {
	f.set(slices.DeleteFunc(slices.Clone(f.list), func(g service.Grant) bool { return g.Name == name })...)
	return nil
}

// TestRemovedTokenEndsATail: when a token is removed, a tail that uses it ends with an
// error that says why.
func TestRemovedTokenEndsATail(t *testing.T) {
	rules := &fakeRules{Node: servertest.New(t, 1).Node(0)}
	read := []service.AccessRule{{Right: service.MayRead, Groups: "orders"}}
	ann, bob := service.Grant{Name: "ann", Token: hashOf("ann"), Rules: read}, service.Grant{Name: "bob", Token: hashOf("bob"), Rules: read}
	rules.set(ann, bob)
	s := newServer(t, Config{Service: rules, AdminToken: "admin"})
	web := httptest.NewServer(s)
	defer web.Close()
	tail := func(token string) *http.Response {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), "GET", web.URL+"/v1/groups/orders/tail", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Authorization", "Bearer "+token)
		resp, err := web.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	his, hers := tail("bob"), tail("ann")
	defer his.Body.Close()
	defer hers.Body.Close()
	if hers.StatusCode != 200 || his.StatusCode != 200 {
		t.Fatalf("%s, %s", hers.Status, his.Status)
	}
	_ = rules.RemoveAccess(t.Context(), "ann")
	if rest, err := io.ReadAll(hers.Body); err != nil || !strings.Contains(string(rest), "have changed") {
		t.Errorf("the tail ended with %q, %v", rest, err)
	}
	again := tail("ann")
	again.Body.Close()
	if again.StatusCode != 401 {
		t.Errorf("a removed token: %s", again.Status)
	}
	if _, err := rules.Propose(t.Context(), "orders", service.Command{Data: []byte("x")}); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(his.Body)
	for lines.Scan() && lines.Text() == "" {
	}
	if !strings.Contains(lines.Text(), `"number":1`) {
		t.Errorf("the tail of another token got %q, %v", lines.Text(), lines.Err())
	}
}

func TestCertificates(t *testing.T) {
	rules := &fakeRules{Node: servertest.New(t, 1).Node(0)}
	rules.set(service.Grant{Name: "ann", Certificate: "client/ann", Rules: []service.AccessRule{{Right: service.MayWrite, Groups: "*"}}})
	s := newServer(t, Config{Service: rules, AdminToken: "admin"})
	request := func(verified bool, uri string, headers ...string) *http.Request {
		u, err := url.Parse(uri)
		if err != nil {
			t.Fatal(err)
		}
		cert := &x509.Certificate{URIs: []*url.URL{u}}
		r := &http.Request{Header: http.Header{}, TLS: &tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert}}}
		if verified {
			r.TLS.VerifiedChains = [][]*x509.Certificate{{cert}}
		}
		for _, h := range headers {
			name, value, _ := strings.Cut(h, ": ")
			r.Header.Set(name, value)
		}
		return r
	}
	for name, c := range map[string]struct {
		r    *http.Request
		want permission
	}{
		"hers":                {request(true, "diarchy://client/ann"), writer},
		"not verified":        {request(false, "diarchy://client/ann"), anyone},
		"a node's":            {request(true, "diarchy://node/ann"), anyone},
		"another client's":    {request(true, "diarchy://client/bob"), anyone},
		"from a browser":      {request(true, "diarchy://client/ann", "Sec-Fetch-Site: same-origin"), reader},
		"with a wrong token":  {request(true, "diarchy://client/ann", "Authorization: Bearer x"), anyone},
		"with another's role": {request(true, "diarchy://admin/ann"), anyone},
	} {
		who, got := s.callers.sender(c.r), anyone
		for _, p := range []permission{reader, writer} {
			if _, err := who.check(need{p, groupData}, "orders"); err == nil {
				got = p
			}
		}
		if got != c.want {
			t.Errorf("%s certificate has permission %d, expected %d", name, got, c.want)
		}
	}
	rules.set()
	eventually.True(t, "the certificate has no rights", func() bool { return s.callers.sender(request(true, "diarchy://client/ann")).caller == nil })
}

// blockedPipe is a Stream whose client sends some messages and then nothing more.
type blockedPipe struct {
	in     chan *pb.StreamRequest
	out    chan *pb.StreamResponse
	closed chan struct{}
}

func (p *blockedPipe) Receive() (*pb.StreamRequest, error) {
	select {
	case m := <-p.in:
		return m, nil
	case <-p.closed:
		return nil, io.ErrUnexpectedEOF
	}
}
func (p *blockedPipe) Send(m *pb.StreamResponse) error { p.out <- m; return nil }
func (p *blockedPipe) cut()                            {}
func (p *blockedPipe) interrupt() bool                 { close(p.closed); return true }

// TestRulesOnAStream: every command and read of a stream is checked. The stream ends when
// its token is removed.
func TestRulesOnAStream(t *testing.T) {
	rules := &fakeRules{Node: servertest.New(t, 1).Node(0)}
	rules.set(service.Grant{Name: "ann", Token: hashOf("ann"), Rules: []service.AccessRule{{Right: service.MayWrite, Groups: "orders", Keys: "a/"}}})
	s := newServer(t, Config{Service: rules, AdminToken: "admin"})
	who := s.callers.sender(&http.Request{Header: http.Header{"Authorization": {"Bearer ann"}}})
	p := &blockedPipe{in: make(chan *pb.StreamRequest, 1), out: make(chan *pb.StreamResponse, 10), closed: make(chan struct{})}
	ended := make(chan error, 1)
	go func() { ended <- s.serveBatches(s.newTab(nil, "").in(t.Context()), who, p) }()
	calls := func(group string, id uint64) *pb.Run {
		return &pb.Run{Group: group,
			Proposals: []*pb.Proposal{{Id: id, Data: kv.Put("a/1", nil, 0)}, {Id: id + 1, Data: kv.Put("b/1", nil, 0)}},
			Reads:     []*pb.Read{{Id: id + 2, Data: kv.GetQuery("a/1")}, {Id: id + 3, Data: kv.GetQuery("b/1")}}}
	}
	p.in <- &pb.StreamRequest{Runs: []*pb.Run{calls("orders", 0), calls("other", 4)}}
	got := map[uint64]string{}
	for len(got) < 8 {
		for _, r := range (<-p.out).Runs {
			for _, o := range r.Outcomes {
				got[o.Id] = o.Failure.GetCode()
			}
		}
	}
	for id, code := range got {
		want := pb.CodeDenied
		if id == 0 || id == 2 {
			want = ""
		}
		if code != want {
			t.Errorf("call %d: %q, expected %q", id, code, want)
		}
	}
	if err := rules.RemoveAccess(t.Context(), "ann"); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; !errors.Is(err, errAccessChanged) {
		t.Errorf("the stream ended with %v", err)
	}
}

// joiningNode knows the rules as soon as it has one.
type joiningNode struct{ *fakeRules }

func (n joiningNode) KnowsAccessRules() bool {
	list, _ := n.AccessRules()
	return len(list) > 0
}

// Clients give up at 401, and try another node at 503.
func TestJoiningNodeCallsNoTokenInvalid(t *testing.T) {
	node := joiningNode{&fakeRules{Node: servertest.New(t, 1).Node(0)}}
	node.set()
	s := newServer(t, Config{Service: node, AdminToken: "admin"})
	statuses := func() (all []int) {
		for _, token := range []string{"admin", "ann", "wrong", ""} {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/v1/groups", nil)
			r.Header.Set("Authorization", "Bearer "+token)
			s.ServeHTTP(w, r)
			all = append(all, w.Code)
		}
		return all
	}
	if got := statuses(); !slices.Equal(got, []int{200, 503, 503, 401}) {
		t.Errorf("without the rules: %v", got)
	}
	node.set(service.Grant{Name: "ann", Token: hashOf("ann"), Rules: []service.AccessRule{{Right: service.MayRead, Groups: "*"}}})
	eventually.True(t, "the rules apply", func() bool { return slices.Equal(statuses(), []int{200, 200, 401, 401}) })
}

// withoutCatalogue is a node that has just joined.
type withoutCatalogue struct{ *fakeRules }

func (withoutCatalogue) HasCatalogue() bool { return false }

func (withoutCatalogue) Self() service.NodeInfo { return service.NodeInfo{Cluster: engine.UUID{1}} }

func answerTo(s *Server, path, token string) string {
	r, w := httptest.NewRequest(http.MethodGet, path, nil), httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer "+token)
	s.ServeHTTP(w, r)
	return fmt.Sprint(w.Code, " ", w.Body)
}

func TestNodeWithoutTokenServesNoClusterWithRules(t *testing.T) {
	rules := &fakeRules{Node: servertest.New(t, 1).Node(0)}
	rules.set()
	s := newServer(t, Config{Service: rules})
	expect := func(path, want string) {
		t.Helper()
		if got := answerTo(s, path, "ann"); !strings.Contains(got, want) {
			t.Errorf("%s: %s, expected %s", path, got, want)
		}
	}
	expect("/v1/groups/orders", "200 ")
	running := s.callers.sender(&http.Request{})
	rules.set(service.Grant{Name: "ann", Token: hashOf("ann"), Rules: []service.AccessRule{{Right: service.MayRead, Groups: "*"}}})
	for _, path := range []string{"/v1/groups/orders", "/v1/groups/orders/kv/k", "/v1/status", "/readyz", "/readyz/clients", "/readyz/restart"} {
		expect(path, needsTokenFile)
	}
	expect("/healthz", "200 ")
	eventually.True(t, "the running requests end", func() bool { return running.life.Err() != nil })
	rules.set()
	eventually.True(t, "new requests run", func() bool { return s.callers.sender(&http.Request{}).life.Err() == nil })
	expect("/v1/groups/orders", "200 ")

	s = newServer(t, Config{Service: withoutCatalogue{rules}})
	expect("/v1/groups/orders/kv/k", errNoCatalogue.Message)
	expect("/v1/status", "200 ")
}

func TestSuspendedTokenIsRefusedForNow(t *testing.T) {
	s := newServer(t, Config{Service: servertest.New(t, 1).Node(0), AdminToken: "old\nmoved"})
	if err := s.SetTokensSuspending("new", "moved", "old\nmoved"); err != nil {
		t.Fatal(err)
	}
	for token, want := range map[string]string{"new": "200 ", "moved": "200 ", "old": `"stopped"`, "wrong": `"unauthenticated"`} {
		if got := answerTo(s, "/v1/groups/orders", token); !strings.Contains(got, want) {
			t.Errorf("%s: %s, expected %s", token, got, want)
		}
	}
}
