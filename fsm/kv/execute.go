package kv

import (
	"bytes"
	"fmt"
	"math"
	"strconv"

	"github.com/diarchy/diarchy/fsm"
)

// An execution holds the data of the current command. The next command reuses it.
type execution struct {
	index  uint64
	now    int64
	caller uint64

	probe item // holds the key for look-ups
	req   request
	txn   txnRequest
	// undo has the changes of the current command, if it may have to be undone.
	undo     []change
	undoable bool

	queued  *item        // the waiter that the command has added
	freed   []*item      // the locks that it has deleted
	answers []fsm.Output // to the waiters that have got a lock
}

// A change has what is needed to undo one write: the key, and the item that the key had before,
// or nil.
type change struct {
	key []byte
	old *item
}

// execute executes one command and appends its answer to out. refusal is the command's
// application error, or "". A refused command may have an answer too.
func (m *Machine) execute(e *fsm.Entry, out []byte) (_ []byte, refusal string) {
	m.begin(e.Index, e.Time)
	m.done = e.Index
	x := &m.exec
	x.caller = e.Caller.ID
	if len(e.Data) > 0 {
		// Give the answer that these codes have got in old logs. No command has a
		// caller while one of them may be a replica.
		if op := Op(e.Data[0]); op == OpWatch || x.caller == 0 && (op == OpPutInSession || op == OpLock) {
			return out, "kv: " + unknownCode(byte(op))
		}
	}
	if fault := x.req.decode(e.Data, &x.txn, m.limits.value); fault != "" {
		return out, "kv: " + fault
	}
	if e.Quota > 0 {
		out, refusal = m.withinQuota(e, out)
	} else {
		out, refusal = m.perform(out)
	}
	m.passOn()
	x.reset()
	return out, refusal
}

// perform executes the decoded command.
func (m *Machine) perform(out []byte) ([]byte, string) {
	x := &m.exec
	switch x.req.op {
	case OpTxn:
		return m.transact(out)
	case OpList:
		return out, "kv: list is a query, not a command"
	}
	return m.operate(&x.req, out)
}

// reset drops the references to the host's bytes.
func (x *execution) reset() {
	x.probe, x.req = item{}, request{}
	x.txn.reset()
	clear(x.undo)
	x.undo, x.undoable = x.undo[:0], false
	x.queued, x.freed = nil, nil
}

// operate executes any command that is not a transaction.
func (m *Machine) operate(r *request, out []byte) ([]byte, string) {
	switch r.op {
	case OpPut, OpPutInSession, OpCAS, OpAppend, OpAdd:
		if m.locked(r.key) {
			return out, lockedRefusal(r.key)
		}
	}
	switch r.op {
	case OpPut, OpPutInSession:
		return m.put(r, out)
	case OpLock:
		return m.lock(r, out)
	case OpDelete:
		return m.remove(r, out)
	case OpCAS:
		return m.compareAndSet(r, out)
	case OpDeleteIf:
		return m.deleteIf(r, out)
	case OpAppend:
		return m.extend(r, out)
	case OpAdd:
		return m.add(r, out)
	default: // OpGet: decode rejects everything else
		return appendGet(out, m.find(r.key)), ""
	}
}

// begin starts a command or a tick: it removes up to sweepMax expired items. A tick has the number of
// the next command.
func (m *Machine) begin(number uint64, now int64) {
	m.exec.index, m.exec.now, m.now = number, now, now
	for range sweepMax {
		it, ok := m.store.expiring.Min()
		if !ok || !it.expired(now) {
			return
		}
		m.store.remove(it)
		m.note(Expired, it)
	}
}

// find returns the item at key, or nil if it is absent or expired.
func (m *Machine) find(key []byte) *item {
	m.exec.probe.key = key
	return m.store.live(&m.exec.probe, m.exec.now)
}

func (m *Machine) write(it *item) {
	old := m.store.set(it)
	m.note(Written, it)
	if m.exec.undoable {
		m.exec.undo = append(m.exec.undo, change{key: it.key, old: old})
	}
}

func (m *Machine) erase(it *item) {
	m.store.remove(it)
	m.note(Deleted, it)
	if it.owner.locks() {
		m.exec.freed = append(m.exec.freed, it)
	}
	if m.exec.undoable {
		m.exec.undo = append(m.exec.undo, change{key: it.key, old: it})
	}
}

func (m *Machine) put(r *request, out []byte) ([]byte, string) {
	x := &m.exec
	var o owner
	if r.op == OpPutInSession {
		o = ownerOf(x.caller, false)
	}
	m.write(newItem(r.key, r.value, x.index, expiry(x.now, r.ttl), o))
	return appendOutcome(out, r.op, true, x.index), ""
}

func (m *Machine) remove(r *request, out []byte) ([]byte, string) {
	it := m.find(r.key)
	if it == nil {
		return appendOutcome(out, r.op, false, 0), ""
	}
	m.erase(it)
	return appendOutcome(out, r.op, true, it.revision), ""
}

func (m *Machine) compareAndSet(r *request, out []byte) ([]byte, string) {
	if it := m.find(r.key); revisionOf(it) != r.revision {
		return appendOutcome(out, r.op, false, revisionOf(it)), conflict(r, revisionOf(it))
	}
	return m.put(r, out)
}

func (m *Machine) deleteIf(r *request, out []byte) ([]byte, string) {
	if it := m.find(r.key); revisionOf(it) != r.revision {
		return appendOutcome(out, r.op, false, revisionOf(it)), conflict(r, revisionOf(it))
	}
	return m.remove(r, out)
}

func revisionOf(it *item) uint64 {
	if it == nil {
		return 0
	}
	return it.revision
}

func conflict(r *request, is uint64) string {
	switch {
	case is == 0:
		return fmt.Sprintf("kv: conflict: key %s does not exist, expected at revision %d", shown(r.key), r.revision)
	case r.revision == 0:
		return fmt.Sprintf("kv: conflict: key %s exists at revision %d, expected not to", shown(r.key), is)
	default:
		return fmt.Sprintf("kv: conflict: key %s is at revision %d, expected at %d", shown(r.key), is, r.revision)
	}
}

func (m *Machine) extend(r *request, out []byte) ([]byte, string) {
	x := &m.exec
	old := m.find(r.key)
	if old == nil {
		m.write(newItem(r.key, r.value, x.index, 0, 0))
		return appendNumber(out, OpAppend, x.index, int64(len(r.value))), ""
	}
	if n := len(old.value) + len(r.value); n > m.limits.value {
		return out, fmt.Sprintf("kv: append to %s: the value would have %d bytes, more than %s", shown(r.key), n, valueLimit(m.limits.value))
	}
	it := old.extended(r.value, x.index)
	m.write(it)
	if x.undoable && len(it.value) > cap(old.value) {
		// The value has moved. Undo from the copy, or a transaction would hold all its values twice.
		same := *old
		same.key, same.value = it.key, it.value[:len(old.value)]
		x.undo[len(x.undo)-1].old = &same
	}
	return appendNumber(out, OpAppend, x.index, int64(len(it.value))), ""
}

// extended returns a new item with the given bytes appended to the value. If the value's array
// has spare capacity, the new item writes into it and shares the array. That is safe: readers
// of the older item never read beyond its length, and only a key's newest item is extended.
// After an undone transaction, an item may be extended a second time. This overwrites only the
// undone item, which nobody reads any more.
func (it *item) extended(more []byte, revision uint64) *item {
	next := &item{key: it.key, value: it.value, revision: revision, expires: it.expires, owner: it.owner}
	if need := len(it.value) + len(more); need > cap(it.value) {
		// Copy the key as well. The old key and the old value share an array. If the new
		// item used the old key, that array could not be freed.
		room := need + min(need/2, max(64<<10, need/8))
		buf := append(make([]byte, 0, len(it.key)+room), it.key...)
		next.key = buf[:len(it.key):len(it.key)]
		next.value = append(buf[len(it.key):], it.value...)
	}
	next.value = append(next.value, more...)
	next.sum = next.hash()
	return next
}

func (m *Machine) add(r *request, out []byte) ([]byte, string) {
	x := &m.exec
	var n, expires int64
	var o owner
	if old := m.find(r.key); old != nil {
		var ok bool
		if n, ok = counter(old.value); !ok {
			return out, fmt.Sprintf("kv: add to %s: its value is no number", shown(r.key))
		}
		expires, o = old.expires, old.owner
	}
	if r.delta > 0 && n > math.MaxInt64-r.delta || r.delta < 0 && n < math.MinInt64-r.delta {
		return out, fmt.Sprintf("kv: add to %s: %d and %d is out of range", shown(r.key), n, r.delta)
	}
	n += r.delta
	var text [20]byte
	m.write(newItem(r.key, strconv.AppendInt(text[:0], n, 10), x.index, expires, o))
	return appendNumber(out, OpAdd, x.index, n), ""
}

// counter parses a value as a decimal number. It accepts only the form that add writes.
func counter(value []byte) (int64, bool) {
	const longest = 20
	if len(value) > longest {
		return 0, false
	}
	n, err := strconv.ParseInt(string(value), 10, 64)
	if err != nil {
		return 0, false
	}
	var text [longest]byte
	return n, bytes.Equal(strconv.AppendInt(text[:0], n, 10), value)
}
