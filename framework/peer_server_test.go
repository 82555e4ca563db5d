package framework

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"google.golang.org/grpc"
)

// Invalid requests from other nodes get an error that says that nothing happened.
func TestPeerServiceRefusesWhatItCannotRead(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		n := loneNode(t, dir, map[string]*failingEngine{"g": newFailingEngine()})
		defer closeNode(t, n)
		host(n, 1, "g")
		known := engine.UUID{1}
		sendInvalidRequests(t, n.peerServer(t.Context()), known[:])
	})
}

// commandStream is the stream of a node that has forwarded one message.
type commandStream struct {
	grpc.ServerStream
	ctx      context.Context
	message  *peerpb.Ops
	outcomes chan *peerpb.Outcome
}

func (c *commandStream) Context() context.Context { return c.ctx }

func (c *commandStream) Recv() (m *peerpb.Ops, _ error) {
	if m, c.message = c.message, nil; m == nil {
		<-c.ctx.Done()
	}
	return m, c.ctx.Err()
}

func (c *commandStream) Send(m *peerpb.Outcomes) error {
	for _, o := range m.Outcomes {
		c.outcomes <- o
	}
	return nil
}

func sendInvalidRequests(t *testing.T, s peerpb.PeerServer, here []byte) {
	ctx, nowhere := t.Context(), make([]byte, 16)
	for what, call := range map[string]func(group []byte) error{
		"query": func(g []byte) error {
			_, err := s.Query(ctx, &peerpb.QueryRequest{Group: g, Consistency: 9})
			return err
		},
		"session": func(g []byte) error {
			_, err := s.Session(ctx, &peerpb.SessionRequest{Group: g, Id: []byte("short")})
			return err
		},
		"member": func(g []byte) error { _, err := s.Member(ctx, &peerpb.MemberRequest{Group: g, Op: 99}); return err },
		"stage": func(g []byte) error {
			_, err := s.Stage(ctx, &peerpb.StageRequest{Group: g, Hash: []byte("short")})
			return err
		},
		"no caller": func(g []byte) error {
			_, err := s.Stage(ctx, &peerpb.StageRequest{Group: g, Hash: make([]byte, 32)})
			return err
		},
	} {
		for _, group := range [][]byte{nil, []byte("short"), nowhere, here} {
			err := peer.CallError("n", call(group), false, false)
			var e *engine.Error
			if !errors.As(err, &e) || e.Message == "" {
				t.Errorf("%s of group %x: %v", what, group, err)
			}
			if what != "no caller" && e.Happened != engine.No {
				t.Errorf("%s of group %x: it happened: %s", what, group, e.Happened)
			}
		}
	}
	if _, err := s.Status(ctx, &peerpb.StatusRequest{Groups: [][]byte{{1}}}); err == nil {
		t.Error("a status request with a truncated group id was accepted")
	}
	ops := []*peerpb.Op{{Ref: 1, Group: nowhere}, {Ref: 2, Group: []byte("x")}, {Ref: 3, Group: here, Session: []byte("short")}}
	stream := &commandStream{ctx: ctx, message: &peerpb.Ops{Ops: ops}, outcomes: make(chan *peerpb.Outcome, len(ops))}
	go s.Propose(stream)
	for k, want := range []engine.Code{engine.CodeNoSuchGroup, engine.CodeInvalid, engine.CodeInvalid} {
		if out := <-stream.outcomes; out.Ref != uint64(k+1) || engine.Code(out.Error.Code) != want || out.Error.Happened != uint32(engine.No) {
			t.Errorf("operation %d: %+v", k+1, out)
		}
	}
}
