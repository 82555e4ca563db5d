package framework

import (
	"context"
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

// Invalid requests from other nodes get an error that says that nothing happened.
func TestPeerServiceRefusesWhatItCannotRead(t *testing.T) {
	n := unopenedNode(t)
	s, ctx := &peerService{nodeEnv: n.nodeEnv, replicas: n.replicas}, context.Background()
	known := n.replicas.newReplica(datadir.Record{Group: service.GroupInfo{ID: engine.UUID{1}, GroupSpec: service.GroupSpec{Name: "g"}}})
	known.live.Store(&replica.Group{}) // its methods are never called
	n.replicas.put(known)
	here, nowhere := known.id[:], make([]byte, 16)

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
	f := newForwarded[*peerpb.Op, *peerpb.Outcome](ctx)
	s.proposeAll(f, &peerpb.Ops{Ops: []*peerpb.Op{{Ref: 1, Group: nowhere}, {Ref: 2, Group: []byte("x")}, {Ref: 3, Group: here, Session: []byte("short")}}})
	out := f.out.take()
	if len(out) != 3 {
		t.Fatalf("%d outcomes for three operations", len(out))
	}
	for k, want := range []engine.Code{engine.CodeNoSuchGroup, engine.CodeInvalid, engine.CodeInvalid} {
		if out[k].Ref != uint64(k+1) || engine.Code(out[k].Error.Code) != want || out[k].Error.Happened != uint32(engine.No) {
			t.Errorf("operation %d: %+v", k+1, out[k])
		}
	}
}

// A cancelled read may hang for ever. It must not count as in flight: many such reads would block
// the reads of all groups.
func TestCancelledForwardedRead(t *testing.T) {
	s, r := new(peerService), newForwarded[*peerpb.QueryRequest, *peerpb.QueryReply](t.Context())
	hung, _ := r.begin([]*peerpb.QueryRequest{{Ref: 7}, {Ref: 8}})
	if !s.readAll(r, &peerpb.QueryBatch{Queries: []*peerpb.QueryRequest{{Ref: 7, Cancel: true}, {Ref: 7, Cancel: true}}}) || hung.Err() != nil {
		t.Error("one read has cancelled the other read of its batch")
	}
	if !s.readAll(r, &peerpb.QueryBatch{Queries: []*peerpb.QueryRequest{{Ref: 8, Cancel: true}}}) || hung.Err() == nil {
		t.Error("the reads were not cancelled")
	}
	r.answer(7, &peerpb.QueryReply{})
	if out := r.out.take(); len(out) != 0 || r.out.open != 0 {
		t.Errorf("%d answers, %d reads in flight, want none", len(out), r.out.open)
	}
}
