package raftengine

import (
	"slices"

	"github.com/hashicorp/raft"
)

// After each failed request to a follower, raft doubles its pause before the next one, up to 10 s.
// Nothing ends such a pause. So a follower that returns would get no entries for up to 10 s, and the
// group would stop for that time if it lost another follower, as in a rolling restart.
//
// Therefore the transport reports a failed request only when the follower answers heartbeats again.
// raft then counts few failures, and its pause stays short.

// awaitReturn waits while a follower does not answer the heartbeats of the given term.
func (t *transport) awaitReturn(id raft.ServerID, term uint64) {
	for {
		_, changed := t.logEnd.watch()
		if !t.peers.silent(id) || t.ledTerm() != term || !t.mayAwait(id) {
			return
		}
		select {
		case <-changed:
		case <-t.closed:
			return
		}
	}
}

// mayAwait reports whether replication to a follower may wait until the follower returns. It must not
// if the follower was removed, because raft stops its heartbeats only after the wait. It must not after a
// transfer of leadership either. raft's transfer can wait for the replication without a timeout, and raft
// refuses all proposals meanwhile.
func (e *replica) mayAwait(id raft.ServerID) bool {
	latest, _ := e.confs.latest()
	return !e.transferTried.Load() && slices.ContainsFunc(latest.conf.Servers, func(s raft.Server) bool { return s.ID == id })
}
