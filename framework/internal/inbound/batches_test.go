package inbound

import (
	"testing"

	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// A cancelled read may hang for ever. It must not count as in flight: many such reads would block
// the reads of all groups.
func TestCancelledForwardedRead(t *testing.T) {
	s, r := new(Server), newForwarded[*peerpb.QueryRequest, *peerpb.QueryReply](t.Context())
	hung, _ := r.begin([]*peerpb.QueryRequest{{Ref: 7}, {Ref: 8}})
	if !s.readAll(r, &peerpb.QueryBatch{Queries: []*peerpb.QueryRequest{{Ref: 7, Cancel: true}, {Ref: 7, Cancel: true}}}) || hung.Err() != nil {
		t.Error("one read has cancelled the other read of its batch")
	}
	if !s.readAll(r, &peerpb.QueryBatch{Queries: []*peerpb.QueryRequest{{Ref: 8, Cancel: true}}}) || hung.Err() == nil {
		t.Error("the reads were not cancelled")
	}
	r.respond(7, &peerpb.QueryReply{})
	if out := r.out.take(); len(out) != 0 || r.out.open != 0 {
		t.Errorf("%d answers, %d reads in flight, want none", len(out), r.out.open)
	}
}
