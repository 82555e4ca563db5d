package raftengine

import (
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/hashicorp/raft"
)

// raft lets only voters be candidates, and each replica judges that by its own membership. Around a change of the
// membership, a healthy majority may then elect nobody. Ongaro's dissertation has neither rule (sections 4.1 and 4.2.2).
//
// Safety does not rest on them. A candidate needs the votes of a majority of the membership in its own log. Each voter
// has one vote in a term, and gives it only to a log that is as complete as its own. All of that stays with raft.
//
// A removed replica still disturbs nobody. It raises no term before a majority has granted pre-votes, and a voter that
// has a leader grants none. If it skips the pre-votes (succeed.go), the voters that have stored its removal ignore it,
// because their logs are later.

// vouchForCandidate makes raft consider a request for a vote or a pre-vote, if the candidate's log is later than this
// replica's. Such a log may have a newer membership. raft uses the request's ID only to look the candidate up, and
// stores the vote under the candidate's address. So the request gets the ID of a known voter.
func (e *replica) vouchForCandidate(request any) {
	var header *raft.RPCHeader
	var end entryID
	switch req := request.(type) {
	case *raft.RequestVoteRequest:
		header, end = &req.RPCHeader, entryID{Term: req.LastLogTerm, Index: req.LastLogIndex}
	case *raft.RequestPreVoteRequest:
		header, end = &req.RPCHeader, entryID{Term: req.LastLogTerm, Index: req.LastLogIndex}
	default:
		return
	}
	latest, _ := e.confs.latest()
	voters := votersOf(latest.conf)
	if len(voters) > 0 && e.healer.LastEntry().Before(end) {
		header.ID = []byte(voters[0].ID)
	}
}

// isLeaving reports whether an uncommitted change takes this replica's vote away.
func (e *replica) isLeaving() bool {
	latest, committed := e.confs.latest()
	if committed || isVoter(latest.conf, e.id) {
		return false
	}
	previous, _ := e.confs.at(latest.index - 1)
	return isVoter(previous.conf, e.id)
}

// campaignWhileLeaving runs while isLeaving is true. The voters that lack the change still need this replica's vote, and
// cannot get it, because its log is later. So it campaigns in their place, without a vote of its own. As the leader, it
// commits the change, and raft then steps down.
func (e *replica) campaignWhileLeaving() {
	defer e.wake() // another change may have come meanwhile
	defer e.leaving.Store(false)
	for notify.Sleep(e.Context(), e.set.election) && e.isLeaving() {
		r := e.raft.Load()
		if _, leader := r.LeaderWithID(); leader == "" {
			e.campaignAfterPreVotes(r.CurrentTerm())
		}
	}
}
