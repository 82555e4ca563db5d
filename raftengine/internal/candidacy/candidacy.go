// Package candidacy lets a replica be a candidate where hashicorp/raft would not, or not yet. It decides no election:
// votes, terms and the comparison of logs stay with raft.
//
// raft lets only voters be candidates, and each replica judges that by its own membership. Around a change of the
// membership, a healthy majority may then elect nobody (Vouch, Campaigner.WhileLeaving).
//
// Safety does not rest on that rule. A candidate needs the votes of a majority of the membership in its own log. Each
// voter has one vote in a term, and gives it only to a log that is as complete as its own.
//
// A removed replica still disturbs nobody. It raises no term before a majority has granted pre-votes, and a voter that
// has a leader grants none. If it skips the pre-votes, the voters that have stored its removal ignore it, because their
// logs are later.
//
// Read candidacy.go first (the rules), then campaigner.go.
package candidacy

import (
	"slices"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"
)

// Members is what a replica knows about the membership.
type Members struct {
	Latest, Previous []raft.Server // the voters
	IsCommitted      bool          // Latest is known to be committed
}

// IsLeaving reports whether an uncommitted change takes a replica's vote away.
func (m Members) IsLeaving(id raft.ServerID) bool {
	return !m.IsCommitted && contains(m.Previous, id) && !contains(m.Latest, id)
}

func contains(servers []raft.Server, id raft.ServerID) bool {
	return slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == id })
}

// Vouch makes raft consider a request for a vote or a pre-vote, if the candidate's log ends later than this replica's.
// Such a log may have a newer membership. raft uses the request's ID only to look the candidate up, and stores the vote
// under the candidate's address. So the request gets the ID of a known voter.
func Vouch(request any, voters []raft.Server, own logstore.EntryID) {
	var header *raft.RPCHeader
	var end logstore.EntryID
	switch req := request.(type) {
	case *raft.RequestVoteRequest:
		header, end = &req.RPCHeader, logstore.EntryID{Term: req.LastLogTerm, Index: req.LastLogIndex}
	case *raft.RequestPreVoteRequest:
		header, end = &req.RPCHeader, logstore.EntryID{Term: req.LastLogTerm, Index: req.LastLogIndex}
	default:
		return
	}
	if len(voters) > 0 && own.Before(end) {
		header.ID = []byte(voters[0].ID)
	}
}
