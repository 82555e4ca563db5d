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
// raft then counts few failures, and its pause stays short. With option stock, heartbeats do not pass
// sendHeartbeat, so no follower is known to be silent, and none is awaited.

// awaitReturn waits while a follower does not answer the heartbeats of the given term. The wait also
// ends if the follower is removed, because raft stops the heartbeats only after it.
func (t *transport) awaitReturn(id raft.ServerID, term uint64) {
	for {
		_, changed := t.logEnd.watch()
		if !t.peers.silent(id) || t.ledTerm() != term || !t.isMember(id) {
			return
		}
		select {
		case <-changed:
		case <-t.closed:
			return
		}
	}
}

func (t *transport) isMember(id raft.ServerID) bool {
	latest, _ := t.confs.latest()
	return slices.ContainsFunc(latest.conf.Servers, func(s raft.Server) bool { return s.ID == id })
}
