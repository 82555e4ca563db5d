package kv

import (
	"bytes"
	"encoding/binary"
	"fmt"
)

// These texts are parts of refusals, and IsReportTooLarge looks for them. All replicas must give
// the same refusal, so the texts must not change between releases.
const (
	txnUndone      = "kv: transaction undone: operation "
	answerTooLarge = "the answer would have more than"
)

// transact executes the decoded transaction: all operations of one branch, or none.
func (m *Machine) transact(out []byte) ([]byte, string) {
	x := &m.exec
	held := m.allHold(x.txn.guards)
	ops := x.txn.then
	if !held {
		ops = x.txn.els
	}
	start := len(out)
	out = appendOutcome(out, OpTxn, held, x.index)
	out = binary.AppendUvarint(out, uint64(len(ops)))

	changes := len(m.recent.changes)
	x.undoable = true
	for i := range ops {
		var refusal string
		out, refusal = m.operate(&ops[i], out)
		if refusal == "" && len(out)-start > m.limits.txn {
			refusal = m.tooLarge(held)
		}
		if refusal != "" {
			m.undoAll()
			m.recent.cut(changes)
			return out[:start], fmt.Sprintf(txnUndone+"%d of %d: %s", i+1, len(ops), refusal[len("kv: "):])
		}
	}
	return out, ""
}

// tooLarge is the refusal of a transaction whose answer would be too large. If some conditions did
// not hold, the answer may contain a report about them, and the client can repeat the transaction
// without the report (see IsReportTooLarge). If all conditions held, there is no report to leave
// out. The refusal says so if the group's limit is below the default, because then even the answers
// to writes can exceed the limit. With the default limit, which groups of feature level 1 always
// have, the refusal keeps the text that it has in old logs.
func (m *Machine) tooLarge(held bool) string {
	if held && m.limits.txn < answerBytesMax {
		return fmt.Sprintf("kv: all conditions held, but "+answerTooLarge+" %d bytes (see limits.result_bytes)", m.limits.txn)
	}
	return fmt.Sprintf("kv: "+answerTooLarge+" %d bytes", m.limits.txn)
}

func (m *Machine) allHold(guards []Guard) bool {
	for i := range guards {
		if !guards[i].holds(m.find(guards[i].key)) {
			return false
		}
	}
	return true
}

// holds reports whether an item fulfils the guard. The item is nil if the key is absent.
func (g *Guard) holds(it *item) bool {
	switch g.kind {
	case guardRevision:
		return revisionOf(it) == g.revision
	case guardValue:
		return it != nil && bytes.Equal(it.value, g.value)
	case guardExists:
		return it != nil
	default: // guardAbsent: decode rejects everything else
		return it == nil
	}
}

// undoAll reverts the writes of the current command, newest first.
func (m *Machine) undoAll() {
	x := &m.exec
	if x.queued != nil {
		m.store.dequeue(x.queued)
	}
	for i := len(x.undo) - 1; i >= 0; i-- {
		if old := x.undo[i].old; old != nil {
			m.store.set(old)
			continue
		}
		x.probe.key = x.undo[i].key
		m.store.remove(&x.probe)
	}
}
