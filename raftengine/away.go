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
		if !t.peers.isAwaited(id, term) || t.ledTerm() != term || !t.isMember(id) {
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

// stopAwaiting must be called before raft may transfer leadership to a follower. The transfer can wait for
// the replication to that follower without a timeout, and raft refuses all proposals meanwhile. raft does not
// tell when this is over. So if the transfer fails, that follower has raft's long pauses until the term ends,
// and its replication does not rest.
func (t *transport) stopAwaiting(id raft.ServerID, term uint64) {
	t.peers.mu.Lock()
	t.peers.get(id).transferIn = term
	t.peers.mu.Unlock()
	t.logEnd.interrupt()
}

func (p *peers) isAwaited(id raft.ServerID, term uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.known[id]
	return x != nil && x.silent && x.transferIn != term
}

// mayGetLead reports whether stopAwaiting was called for a follower in the given term.
func (p *peers) mayGetLead(id raft.ServerID, term uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.known[id]
	return x != nil && x.transferIn == term
}
