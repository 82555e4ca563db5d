package kv

import "github.com/diarchy/diarchy/fsm"

// ItemOverhead is how many bytes an item counts towards the group's quota, besides its key and its
// value. It is about what the machine needs to hold an empty item. The results of commands depend on
// it, so it must not change between releases.
const ItemOverhead = 100

func (it *item) size() int64 { return int64(len(it.key) + len(it.value) + ItemOverhead) }

// size implements fsm.Opened.Size. An expired item counts until it is removed, which all replicas do
// at the same command or tick.
func (m *Machine) size() int64 {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.store.size
}

// withinQuota executes the decoded command, and undoes it if it has grown the state beyond the quota.
// So only its net effect counts: a transaction may write before it deletes.
func (m *Machine) withinQuota(e *fsm.Entry, out []byte) ([]byte, string) {
	start, size, changes := len(out), m.store.size, len(m.recent.changes)
	m.exec.undoable = true
	out, refusal := m.perform(out)
	if err := e.CheckQuota(size, m.store.size); err != nil {
		m.undoAll()
		m.recent.cut(changes)
		return out[:start], err.Error()
	}
	return out, refusal
}
