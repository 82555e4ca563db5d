package kv

import (
	"context"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/fsm"
)

// Open returns this Name and Version.
const (
	Name    = "kv"
	Version = "1"
)

// Machine is the key-value machine. It supports digests, ticks, callers and a quota. Each change of an
// item is an event, with the key as its topic and no data.
//
// Apply holds mu for a whole batch, and queries hold it for reading. A snapshot is a
// copy-on-write clone of the tree, so capturing a large state takes no longer than
// capturing a small one.
type Machine struct {
	mu     sync.RWMutex
	store  store
	limits limits

	recent recent
	share  *share // the part of the process's budget that the field "recent" uses
	done   uint64 // the number of the last command
	now    int64  // the group's time after that command

	exec execution // used only by Apply
}

var (
	_ fsm.Machine = (*Machine)(nil)
	_ fsm.Limited = (*Machine)(nil)
	_ fsm.Brief   = (*Machine)(nil)
)

// New returns an empty machine.
func New() *Machine { return newIn(commonBudget) }

func newIn(b *budget) *Machine {
	m := &Machine{store: newStore(), limits: defaultLimits}
	m.share = b.join(m)
	return m
}

// Open implements [fsm.Machine].
func (m *Machine) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{
		Name:         Name,
		Version:      Version,
		Capabilities: fsm.Capabilities{Digest: true, Ticks: true, QueriesIgnoreTime: true, Events: true, Callers: true, BatchedNotices: true},
		Size:         m.size,
		Commands:     fsm.Draw(randomCommand),
		Queries:      fsm.Draw(randomQuery),
	}, nil
}

// Apply implements [fsm.Machine]. It never returns an error.
func (m *Machine) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	defer m.share.budget.relieve()
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.trimRecent(recentBytesMax)
	if len(b.Entries) == 0 {
		changes := len(m.recent.changes)
		m.begin(m.done+1, b.Time)
		m.notice(b.Notices)
		results[0] = fsm.Result{Due: m.store.due(), Out: m.appendOutputs(nil, changes)}
		return nil
	}
	// Usually one allocation holds the answers of the whole batch, and one its outputs. They are never
	// reused, so the host may keep them.
	const usualAnswerBytes, sharedBytesMax = 16, 64 << 10
	out := make([]byte, 0, usualAnswerBytes*len(b.Entries))
	room := make([]fsm.Output, 0, len(b.Entries))
	for i := range b.Entries {
		if len(out) > sharedBytesMax {
			out = nil // to grow, it would copy the earlier answers, whose results keep the old array
		}
		start, changes := len(out), len(m.recent.changes)
		var refusal string
		out, refusal = m.execute(&b.Entries[i], out)
		outputs := m.appendOutputs(room, changes)
		results[i] = fsm.Result{Value: out[start:len(out):len(out)], Err: refusal, Out: slices.Clip(outputs)}
		room = outputs[len(outputs):]
	}
	m.now = max(m.now, b.Time)
	results[len(results)-1].Due = m.store.due()
	return nil
}

// MayAnswerMuch implements [fsm.Brief].
func (m *Machine) MayAnswerMuch(command []byte) bool {
	return len(command) > 0 && (Op(command[0]) == OpGet || Op(command[0]) == OpTxn)
}

// Query implements [fsm.Machine]. It answers GetQuery, ListQuery and the queries of a Watch.
func (m *Machine) Query(_ context.Context, q fsm.Query) ([]byte, error) {
	var r request
	if fault := r.decode(q.Data, nil, 0); fault != "" {
		return nil, invalid("%s", fault)
	}
	switch r.op {
	case OpGet:
		return appendGet(nil, m.read(r.key, q.Time)), nil
	case OpList:
		m.mu.RLock()
		defer m.mu.RUnlock()
		return m.store.list(&r, q.Time, m.limits.answer), nil
	case OpWatch:
		m.mu.RLock()
		defer m.mu.RUnlock()
		return m.watch(&r, q), nil
	}
	return nil, invalid("%v is a command, not a query", r.op)
}

// read returns the live item at key. Items are immutable, so the caller needs no lock.
func (m *Machine) read(key []byte, now int64) *item {
	probe := &item{key: key}
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.store.live(probe, now)
}

// Digest implements [fsm.Machine].
func (m *Machine) Digest(context.Context) ([]byte, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.store.digest(), nil
}

// Close implements [fsm.Machine]. There is nothing to release, so running queries and
// snapshots can finish.
func (m *Machine) Close() error { return nil }
