package node

import (
	"bytes"
	"math/rand/v2"
	"slices"

	"github.com/diarchy/diarchy/framework/enginekit/internal/sealed"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// env implements protocol.Env. It checks the rules that are stated there.
type env struct {
	sealed.Struct
	n *Node
}

func (e env) Self() protocol.ID        { return e.n.c.Self }
func (e env) Members() []protocol.ID   { return e.n.ids }
func (e env) Rand() *rand.Rand         { return e.n.c.Rand }
func (e env) Last() uint64             { return e.n.log.last() }
func (e env) Trimmed() uint64          { return e.n.log.trimmed }
func (e env) Committed() uint64        { return e.n.commit }
func (e env) Term(index uint64) uint64 { return e.n.log.at(index).Term }
func (e env) ConfirmRead(round uint64) { e.n.confirmRead(round) }

func (e env) Send(to protocol.ID, m any) { e.n.sent = append(e.n.sent, e.n.encode(to, m)) }

func (e env) SendSnapshot(to protocol.ID, m any) {
	n := e.n
	require(n.log.trimmed > 0, "SendSnapshot is called, but the log is not trimmed: send its entries")
	require(to != n.c.Self, "SendSnapshot is called for the replica itself")
	p := n.encode(to, m)
	// The snapshot is chosen now, because m may be untrue of a later one. A snapshot that is being installed cannot be sent yet.
	if s := n.snapshot; s.Index >= n.log.trimmed {
		p.Snapshot = &s
		n.sent = append(n.sent, p)
	}
}

func (e env) State() protocol.State {
	s := e.n.state
	s.Data = slices.Clone(s.Data)
	return s
}

func (e env) SetState(s protocol.State) {
	n := e.n
	require(s.Term >= n.state.Term, "SetState lowers the term from %d to %d", n.state.Term, s.Term)
	if s.Term == n.state.Term && s.Vote == n.state.Vote && bytes.Equal(s.Data, n.state.Data) {
		return
	}
	s.Data = slices.Clone(s.Data)
	n.state = s
	n.open.touch(0)
}

func (e env) Entries(from uint64, maxBytes int) []protocol.Entry {
	l := &e.n.log
	require(from > l.trimmed, "Entries is called for index %d, but the log is trimmed up to %d", from, l.trimmed)
	return l.read(from, maxBytes, entryOverhead+e.n.c.Padding)
}

func (e env) Put(first uint64, entries ...protocol.Entry) {
	n := e.n
	require(first > 0, "Put is called for index 0: the log begins at 1")
	require(first-1 <= n.log.last()+emptyPlacesMax, "Put is called for index %d, far beyond the end of the log at %d", first, n.log.last())
	for i, entry := range entries {
		index := first + uint64(i)
		switch {
		case entry.Term == 0:
			require(false, "Put is called with term 0 for index %d", index)
		case !isValue(entry.Value):
			require(false, "Put is called for index %d with a value that Propose has not made", index)
		case index > n.commit:
			n.log.put(index, entry)
			n.open.put(index, entry)
		case index > n.log.trimmed:
			require(bytes.Equal(entry.Value, n.log.at(index).Value), "Put replaces the committed value at index %d", index)
		}
	}
}

func (e env) Truncate(after uint64) {
	n := e.n
	require(after >= n.commit, "Truncate removes the entries after %d, but the log is committed up to %d", after, n.commit)
	if after < n.log.last() {
		n.log.truncate(after)
		n.open.truncate(after)
	}
}

func (e env) Commit(index uint64) {
	n := e.n
	for n.commit < index {
		if n.log.at(n.commit+1).Term == 0 {
			require(false, "Commit is called for index %d, but the log has no entry at %d", index, n.commit+1)
		}
		n.commit++
	}
}

func (e env) Install(s protocol.Snapshot) {
	n := e.n
	require(n.offered != nil && n.offered.Snapshot == s, "Install is called with another snapshot than that of StepSnapshot")
	if s.Index <= n.commit {
		return
	}
	n.log.trim(s.Index, s.Term)
	n.commit = s.Index
	n.open.installs = n.offered
	n.open.touch(0)
}
