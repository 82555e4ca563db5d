package kv

import (
	"context"

	"github.com/diarchy/diarchy/fsm"
)

// QueryUpTo answers a query. It limits the answer's size, so that a few changes fill an answer.
func (m *Machine) QueryUpTo(answerMax int, q fsm.Query) ([]byte, error) {
	defer func(limits limits) { m.limits = limits }(m.limits)
	m.limits.answer = answerMax
	return m.Query(context.Background(), q)
}

// Budget limits the total size of the changes that several machines keep for watches.
type Budget struct{ *budget }

// NewBudget returns a budget that no other test uses.
func NewBudget(bytesMax int64) Budget { return Budget{newBudget(bytesMax)} }

// New returns a machine with this budget.
func (b Budget) New() *Machine { return newIn(b.budget) }

// Used returns the size of all changes that the machines keep.
func (b Budget) Used() int64 { return b.total.Load() }

// UndoKeepsOldArray appends to a key as a transaction does. It reports whether the record that can undo
// this refers to the value's old array.
func UndoKeepsOldArray(m *Machine, key string) bool {
	defer m.exec.reset()
	old := m.find([]byte(key))
	m.exec.undoable = true
	m.extend(&request{key: old.key, value: []byte("x")}, nil)
	kept := m.exec.undo[0].old
	return &kept.value[0] == &old.value[0] || &kept.key[0] == &old.key[0]
}
