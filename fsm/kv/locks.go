package kv

import (
	"fmt"

	"github.com/diarchy/diarchy/fsm"
)

// This file has the commands and notices for keys that belong to a session. Its invariants:
//
//   - Only a held lock has waiters, except within a command that has deleted it.
//   - Nothing writes to a lock but a grant, so its revision is its holder's number.
//   - Waiters get the lock in the order of their numbers, so that revision rises with every grant.

// NeedsSession reports whether a refusal is the one that [PutInSession], [Lock] and [TryLock] get without
// a session, or below feature level 4. Its text must be that of the releases without these commands.
func NeedsSession(refusal string) bool {
	return refusal == "kv: "+unknownCode(byte(OpPutInSession)) || refusal == "kv: "+unknownCode(byte(OpLock))
}

// lock grants a lock, queues the command, or refuses it.
func (m *Machine) lock(r *request, out []byte) ([]byte, string) {
	x := &m.exec
	held := m.find(r.key)
	switch {
	case held != nil && !held.owner.locks():
		return out, fmt.Sprintf("kv: key %s exists and is no lock: delete it, or choose another key", shown(r.key))
	case held != nil && !r.wait:
		return appendOutcome(out, OpLock, false, held.revision),
			fmt.Sprintf("kv: conflict: key %s is locked, with token %d", shown(r.key), held.revision)
	}
	it := newItem(r.key, r.value, x.index, 0, ownerOf(x.caller, true))
	if held == nil {
		m.write(it)
		return appendOutcome(out, OpLock, true, x.index), ""
	}
	m.store.enqueue(it)
	x.queued = it
	return out, fsm.Later
}

// locked reports whether a key is a lock, or will be one again at the end of the command.
func (m *Machine) locked(key []byte) bool {
	if m.store.byOwner.Len() == 0 {
		return false
	}
	if it := m.find(key); it != nil {
		return it.owner.locks()
	}
	return m.store.nextWaiter(key) != nil
}

func lockedRefusal(key []byte) string {
	return fmt.Sprintf("kv: key %s is a lock and cannot be written; deleting it takes it from its holder", shown(key))
}

// passOn grants the locks that the command has deleted. It runs last, so a grant is never undone.
func (m *Machine) passOn() {
	for _, it := range m.exec.freed {
		if m.find(it.key) == nil { // else the deletion was undone
			m.grant(it.key)
		}
	}
}

// grant gives a free lock to its first waiter, if it has one. The state does not grow.
func (m *Machine) grant(key []byte) {
	next := m.store.nextWaiter(key)
	if next == nil {
		return
	}
	m.store.dequeue(next)
	m.store.set(next)
	m.note(Written, next)
	m.exec.answers = append(m.exec.answers, fsm.Answer(next.revision, appendOutcome(nil, OpLock, true, next.revision), ""))
}

// appendOutputs appends the outputs of the present command or tick, before which m.recent had the given
// number of changes.
func (m *Machine) appendOutputs(out []fsm.Output, changes int) []fsm.Output {
	out = append(m.recent.appendEvents(out, changes), m.exec.answers...)
	m.exec.answers = nil
	return out
}

// notice removes what belongs to callers and calls that have ended.
func (m *Machine) notice(notices []fsm.Notice) {
	var held []*item
	for _, n := range notices {
		for _, it := range m.store.endedBy(n) {
			if !m.store.dequeue(it) && n.Kind != fsm.CallGivenUp {
				held = append(held, m.store.remove(it))
			}
		}
	}
	// Only now, when all their waiters are gone, can no lock pass to one of these callers.
	for _, it := range held {
		m.note(Deleted, it)
		m.grant(it.key)
	}
}
