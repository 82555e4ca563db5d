package sqlite

import (
	"cmp"
	"errors"
	"iter"
	"slices"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/guard"
)

// Calls is a queue of waiting commands like [fsm.Calls], but of rows of the table diarchy_calls, which SQL may
// read. It loses by itself the calls that are answered, and those for which nobody waits.
type Calls struct {
	tx   *Tx
	name string
}

// Calls returns the queue with the given name. Any name has one.
func (tx *Tx) Calls(name string) Calls { return Calls{tx, name} }

// Wait returns an error for Config.Handle to return. It is [fsm.ErrLater], and adds the command to the queue.
// A command without a caller is refused with [fsm.ErrNoCaller] instead.
func (c Calls) Wait() error {
	if c.tx.Caller.ID == 0 {
		return fsm.ErrNoCaller
	}
	return waitIn(c.name)
}

// waitIn is fsm.ErrLater with the name of a queue.
type waitIn string

func (waitIn) Error() string { return fsm.Later }
func (waitIn) Unwrap() error { return fsm.ErrLater }

// Next removes and returns the oldest call. It goes on waiting until [Tx.Answer] or [Tx.Refuse].
func (c Calls) Next() (call fsm.Call, ok bool) {
	check(c.tx.writer().Each("select call, caller from diarchy_calls where queue = ? order by call limit 1",
		func(row *sqlite3.Stmt) { call, ok = callOf(row), true }, c.name))
	return call, ok && c.Remove(call.Index)
}

// Remove removes the call with the given Index, and reports whether it was in the queue.
func (c Calls) Remove(index uint64) bool {
	return must(c.tx.writer().Changes("update diarchy_calls set queue = null where call = ? and queue = ?", int64(index), c.name))
}

// Add puts a call that waits into the queue, by its age: one that was removed, or one of the state in
// Config.Import.
func (c Calls) Add(call fsm.Call) { check(addCall(c.tx.writer(), call, c.name)) }

// Len is the number of calls in the queue.
func (c Calls) Len() int {
	return int(must(c.tx.reader().Int("select count(*) from diarchy_calls where queue = ?", c.name)))
}

// All yields the calls, the oldest first. The loop's body may answer them.
func (c Calls) All() iter.Seq[fsm.Call] {
	var all []fsm.Call
	check(c.tx.reader().Each("select call, caller from diarchy_calls where queue = ? order by call",
		func(row *sqlite3.Stmt) { all = append(all, callOf(row)) }, c.name))
	return slices.Values(all)
}

func callOf(row *sqlite3.Stmt) fsm.Call {
	return fsm.Call{Index: uint64(row.ColumnInt64(0)), Caller: uint64(row.ColumnInt64(1))}
}

// addCall takes a queue's name, or nil for none.
func addCall(w *guard.Guard, call fsm.Call, queue any) error {
	return w.Exec("replace into diarchy_calls values (?, ?, ?)", int64(call.Index), int64(call.Caller), queue)
}

// addWaiting notes a command that has returned the given fsm.ErrLater.
func addWaiting(w *guard.Guard, e fsm.Entry, later error) error {
	if e.Caller.ID == 0 {
		return fsm.ErrNoCaller
	}
	var queue any
	if name, ok := errors.AsType[waitIn](later); ok {
		queue = string(name)
	}
	return addCall(w, fsm.Call{Index: e.Index, Caller: e.Caller.ID}, queue)
}

// dropCalls removes the calls that a notice ends, and returns those of them that were in a queue.
func dropCalls(w *guard.Guard, n fsm.Notice) (withdrawn []fsm.Call, err error) {
	var where string
	var args []any
	switch n.Kind {
	case fsm.AllCallersEnded:
	case fsm.CallerEnded:
		where, args = "where caller = ?", []any{int64(n.Caller)}
	case fsm.CallGivenUp:
		where, args = "where caller = ? and call = ?", []any{int64(n.Caller), int64(n.Call)}
	default:
		return nil, nil
	}
	err = w.Each("delete from diarchy_calls "+where+" returning call, caller, queue is not null", func(row *sqlite3.Stmt) {
		if row.ColumnBool(2) {
			withdrawn = append(withdrawn, callOf(row))
		}
	}, args...)
	slices.SortFunc(withdrawn, func(a, b fsm.Call) int { return cmp.Compare(a.Index, b.Index) })
	return withdrawn, err
}

// waitingCalls returns fsm.Opened.Waiting.
func waitingCalls(w *guard.Guard) (all []uint64, err error) {
	err = w.Each("select call from diarchy_calls order by call", func(row *sqlite3.Stmt) {
		all = append(all, uint64(row.ColumnInt64(0)))
	})
	return all, err
}
