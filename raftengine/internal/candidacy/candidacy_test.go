package candidacy

import (
	"testing"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"
)

func TestIsLeaving(t *testing.T) {
	with, without := []raft.Server{{ID: "n2"}, {ID: "n1"}}, []raft.Server{{ID: "n2"}}
	for _, x := range []struct {
		members Members
		want    bool
	}{
		{Members{Previous: with, Latest: without}, true},
		{Members{Previous: with, Latest: without, IsCommitted: true}, false},
		{Members{Previous: with, Latest: with}, false},
		{Members{Previous: without, Latest: without}, false},
	} {
		if got := x.members.IsLeaving("n1"); got != x.want {
			t.Errorf("%+v: %v", x.members, got)
		}
	}
}

func TestVouch(t *testing.T) {
	voters := []raft.Server{{ID: "voter"}}
	for _, x := range []struct {
		voters []raft.Server
		index  uint64
		want   string
	}{{voters, 8, "voter"}, {voters, 7, "stranger"}, {nil, 8, "stranger"}} {
		header := raft.RPCHeader{ID: []byte("stranger"), Addr: []byte("stranger")}
		for _, req := range []raft.WithRPCHeader{
			&raft.RequestVoteRequest{RPCHeader: header, LastLogTerm: 2, LastLogIndex: x.index},
			&raft.RequestPreVoteRequest{RPCHeader: header, LastLogTerm: 2, LastLogIndex: x.index},
		} {
			Vouch(req, x.voters, logstore.EntryID{Term: 2, Index: 7})
			if got := req.GetRPCHeader(); string(got.ID) != x.want || string(got.Addr) != "stranger" {
				t.Errorf("%T, %+v: ID %s, address %s", req, x, got.ID, got.Addr)
			}
		}
	}
}
