package server

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"google.golang.org/protobuf/proto"
)

// ask gives the server a request without a network. A path without a slash is a method.
func ask(s *Server, method, path, token, contentType, body string) {
	if !strings.HasPrefix(path, "/") {
		path = "/diarchy.v1.Diarchy/" + path
	}
	r := httptest.NewRequest(method, path, strings.NewReader(body))
	r.ProtoMajor = 2
	r.Header.Set("Authorization", "Bearer "+token)
	r.Header.Set("Content-Type", contentType)
	s.ServeHTTP(httptest.NewRecorder(), r)
}

func grpcMessage(m proto.Message) string {
	b, _ := proto.Marshal(m)
	return string(append([]byte{0, byte(len(b) >> 24), byte(len(b) >> 16), byte(len(b) >> 8), byte(len(b))}, b...))
}

// fullGroup is a node whose group has met its quota.
type fullGroup struct{ *fakeRules }

var overQuota = service.Receipt{Err: fsm.ErrOverQuota.Error() + ": it is full"}

func (fullGroup) Propose(context.Context, string, service.Command) (service.Receipt, error) {
	return overQuota, nil
}

func (fullGroup) ProposeAsync(_ context.Context, _ string, _ []service.Command, done func(int, service.Receipt, error)) {
	done(0, overQuota, nil)
}

func TestEachRefusalIsCountedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rules := &fakeRules{Node: servertest.New(t, 1).Node(0)}
		read := []service.AccessRule{{Right: service.MayRead, Groups: "stock"}}
		rules.set(service.Grant{Name: "ann", Token: hashOf("ann"), Rules: read}, service.Grant{Name: "bob", Token: hashOf("bob"), Rules: read, RateLimit: proto.Uint32(1)})
		s := newServer(t, Config{Service: fullGroup{rules}, AdminToken: "admin", CommandBytesMax: 10})
		const bytes, json, grpc = "application/octet-stream", "application/json", "application/grpc"
		huge := grpcMessage(&pb.ProposeRequest{Group: "orders", Data: make([]byte, 2<<20)})
		for _, c := range []struct{ reason, method, path, token, contentType, body string }{
			{"", "GET", "/v1/groups/none", "admin", "", ""},
			{"", "POST", "Version", "bob", json, "{}"},
			{pb.CodeRateLimited, "POST", "Version", "bob", json, "{}"},
			{pb.CodeRateLimited, "GET", "/v1/groups/stock", "bob", "", ""},
			{pb.CodeUnauthenticated, "GET", "/", "", "", ""},
			{pb.CodeUnauthenticated, "POST", "Version", "wrong", json, "{}"},
			{pb.CodeDenied, "GET", "/v1/groups/orders/kv/a", "ann", "", ""},
			{pb.CodeDenied, "POST", "Query", "ann", json, `{"group":"orders"}`},
			{pb.CodeDenied, "POST", "Tail", "ann", grpc, grpcMessage(&pb.TailRequest{Group: "orders"})},
			{pb.CodeDenied, "POST", "Stream", "ann", grpc, grpcMessage(&pb.StreamRequest{Runs: []*pb.Run{{Group: "orders", Reads: []*pb.Read{{Id: 1}}}}})},
			{pb.CodeOverQuota, "POST", "/v1/groups/orders/propose", "admin", bytes, "x"},
			{pb.CodeOverQuota, "POST", "Propose", "admin", json, `{"group":"orders"}`},
			{pb.CodeOverQuota, "POST", "Stream", "admin", grpc, grpcMessage(&pb.StreamRequest{Runs: []*pb.Run{{Group: "orders", Proposals: []*pb.Proposal{{Id: 1}}}}})},
			{pb.CodeTooLarge, "POST", "/v1/groups/orders/propose", "admin", bytes, "more than ten"},
			{pb.CodeTooLarge, "POST", "Propose", "admin", grpc, grpcMessage(&pb.ProposeRequest{Group: "orders", Data: make([]byte, 11)})},
			{pb.CodeTooLarge, "POST", "Propose", "admin", grpc, huge},
			{pb.CodeTooLarge, "POST", "Propose", "admin", "application/proto", huge[5:]},
			{pb.CodeTooLarge, "POST", "Stream", "admin", grpc, huge},
		} {
			want := map[string]int{}
			for reason, counter := range s.refusals.counter {
				want[reason] = countOf(counter)
			}
			want[c.reason]++
			ask(s, c.method, c.path, c.token, c.contentType, c.body)
			for reason, counter := range s.refusals.counter {
				if got := countOf(counter); got != want[reason] {
					t.Errorf("after %s %s as %q (%s): %d times %s, expected %d", c.method, c.path, c.token, c.contentType, got, reason, want[reason])
				}
			}
		}
		if reasonOf(toConnect(engine.ErrBusy)) != pb.CodeBusy || reasonOf(errors.New("broken")) != "" {
			t.Error("busy is a refusal, and a failure is none")
		}
	})
}

func TestRefusalsDoNotFloodTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		s := newServer(t, Config{Service: servertest.New(t, 1).Node(0), AdminToken: "admin", ReadToken: "reader", Logger: slog.New(slog.NewTextHandler(&log, nil))})
		for range 100 {
			ask(s, http.MethodGet, "/v1/groups/orders/kv/private", "wrong", "", "")
		}
		ask(s, http.MethodPut, "/v1/groups/orders/kv/private", "reader", "", "")
		time.Sleep(time.Minute) // the bubble's time
		ask(s, http.MethodGet, "/v1/status", "wrong", "", "")
		lines := strings.Split(strings.TrimSpace(log.String()), "\n")
		if len(lines) != 3 || !strings.Contains(lines[1], "reason=denied who=client.readonly_token_file") || !strings.Contains(lines[2], "omitted=99") ||
			strings.Contains(log.String(), "private") || strings.Contains(log.String(), "wrong") {
			t.Errorf("the log is\n%s", &log)
		}
	})
}
