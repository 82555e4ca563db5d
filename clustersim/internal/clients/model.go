package clients

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"strconv"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/fsm/kv"
)

// write is a command of a user.
type write struct {
	serial   int64 // is in the value, or is the amount to add
	op       kv.Op
	key      string
	value    []byte
	revision uint64 // that a compare-and-set expects
	after    *write // the command before it in an ordered session
	order    *order // nil without an idempotency key

	call     *call
	denied   error // the error that has said that it did not happen
	attempts int   // with a key: those that may have happened
}

func (w *write) command() []byte {
	switch w.op {
	case kv.OpAdd:
		return kv.Add(w.key, w.serial)
	case kv.OpCAS:
		return kv.CAS(w.key, w.revision, w.value, 0)
	}
	return kv.Put(w.key, w.value, 0)
}

func (w *write) String() string {
	if w.op == kv.OpCAS {
		return fmt.Sprintf("cas %s v%d if revision %d", w.key, w.serial, w.revision)
	}
	return fmt.Sprintf("%s %s v%d", w.op, w.key, w.serial)
}

// state is the clients' items. It is never changed.
type state map[string]kv.Item

func (s state) size() (bytes int64) {
	for _, item := range s {
		bytes += int64(len(item.Key) + len(item.Value) + kv.ItemOverhead)
	}
	return bytes
}

// execute returns the state after a write at an entry, and the right answer. That is zero if the quota
// forbids the write.
func (s state) execute(w *write, e *ledger.Entry) (state, kv.Outcome) {
	number := e.Number
	old, out := s[w.key], kv.Outcome{Op: w.op, OK: true, Revision: number}
	item := kv.Item{Key: w.key, Value: w.value, Revision: number}
	switch {
	case w.op == kv.OpCAS && w.revision != old.Revision:
		return s, kv.Outcome{Op: w.op, Revision: old.Revision}
	case w.op == kv.OpAdd:
		out.Number, _ = strconv.ParseInt(string(old.Value), 10, 64) // a missing counter is 0
		out.Number += w.serial
		item.Value = strconv.AppendInt(nil, out.Number, 10)
	}
	next := state{}
	maps.Copy(next, s)
	next[w.key] = item
	if size := next.size(); e.Quota > 0 && size > e.Quota && size > s.size() {
		return s, kv.Outcome{}
	}
	return next, out
}

// model says what a correct store holds after each entry of the ledger.
type model struct {
	writes map[string]*write // by command
	states map[*ledger.Entry]state
}

func (m model) stateAt(e *ledger.Entry) state {
	s, known := m.states[e]
	if known || e.Parent == nil {
		return s
	}
	s = m.stateAt(e.Parent)
	if w := m.writes[string(e.Command)]; w != nil {
		s, _ = s.execute(w, e)
	} else if w := strangePut(e.Command); w != nil {
		s, _ = s.execute(w, e)
	} else if uses, err := kv.Uses(e.Command); err == nil && kv.Op(e.Command[0]) == kv.OpDelete {
		s = maps.Clone(s) // the operator deletes its own key, which makes room under the quota
		delete(s, uses[0].Key)
	}
	m.states[e] = s
	return s
}

// strangePut decodes a put without a time to live, or returns nil. Some faults write a key of their
// own, which counts towards the quota.
func strangePut(command []byte) *write {
	uses, err := kv.Uses(command)
	if err != nil || kv.Op(command[0]) != kv.OpPut {
		return nil
	}
	sized := command[len(kv.Put(uses[0].Key, nil, 0))-1:]
	_, n := binary.Uvarint(sized)
	return &write{op: kv.OpPut, key: uses[0].Key, value: sized[n:]}
}

func same(a, b kv.Item) bool { return a.Revision == b.Revision && bytes.Equal(a.Value, b.Value) }

func itemText(i kv.Item) string { return fmt.Sprintf("%.12q of revision %d", i.Value, i.Revision) }

func text(t client.Token) string { return fmt.Sprintf("%x:%d", t.History[:4], t.Number) }
