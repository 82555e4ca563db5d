package sqlite

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"runtime/debug"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/guard"
	"github.com/diarchy/diarchy/internal/machine/envelope"
)

// ErrConstraint matches, with [errors.Is], the error of a violated constraint or of RAISE in a trigger. Its
// text is SQLite's message, and a command may return it as its refusal.
var ErrConstraint = conn.ErrConstraint

// A Tx is the transaction of one command, timer, notice, query or migration. It has the methods of [sql.Tx]
// that run statements, so it is what code from sqlc calls DBTX. It ends when the function that got it returns,
// and so do its rows and prepared statements. It is not safe for concurrent use.
//
// Statements stay prepared by themselves. A [time.Time] is stored as text in UTC, like CURRENT_TIMESTAMP, and
// columns declared as timestamp, datetime or date are read as one. The methods ignore their contexts,
// because a deadline would end a command on some replicas only.
type Tx struct {
	// Entry is the command. In a query it has Index, Time and Data. In a timer or notice it has only Time.
	// Elsewhere it is zero.
	fsm.Entry

	ctx       context.Context
	g         *guard.Guard
	db        *sql.Conn
	generator *fsm.Generator // nil without an entry
	ended     bool
	canSend   bool            // it has a result, for events and answers
	canTime   bool            // the machine has a handler for timers
	setTimer  bool            // it has set or cancelled one
	setLate   bool            // it has set one that can be late
	overdue   map[string]bool // see turn
}

// endedContext makes the driver refuse a statement. There is no other way to give an [sql.Row] an error.
var endedContext = func() context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(sql.ErrTxDone)
	return ctx
}()

func (tx *Tx) gate() context.Context {
	if tx.ended {
		return endedContext
	}
	return context.Background()
}

// Context is for functions that want one. It has the values of the host's call, and never ends.
func (tx *Tx) Context() context.Context { return context.WithoutCancel(tx.ctx) }

// NewID returns a new UUID at each call; see [fsm.Generator.NewID]. Like Random, it panics outside a command, timer,
// notice or query.
func (tx *Tx) NewID() string { return tx.mustGenerate().NewID() }

// Random returns the random numbers. A further call continues their sequence. A query has no [fsm.Seed].
func (tx *Tx) Random() *rand.Rand { return tx.mustGenerate().Random() }

func (tx *Tx) mustGenerate() *fsm.Generator {
	if tx.generator == nil {
		panic(guard.Forbidden("ids and random numbers are not allowed here: only a command, a query, a timer or a notice has them"))
	}
	return tx.generator
}

// Exec runs a statement, or several if there are no arguments.
func (tx *Tx) Exec(query string, args ...any) (sql.Result, error) {
	return tx.db.ExecContext(tx.gate(), query, args...)
}

// Query runs a statement that returns rows. Their order is equal on all replicas only with ORDER BY.
func (tx *Tx) Query(query string, args ...any) (*sql.Rows, error) {
	return tx.db.QueryContext(tx.gate(), query, args...)
}

// QueryRow runs a statement that returns at most one row.
func (tx *Tx) QueryRow(query string, args ...any) *sql.Row {
	return tx.db.QueryRowContext(tx.gate(), query, args...)
}

// Prepare returns a statement for use within this transaction.
func (tx *Tx) Prepare(query string) (*sql.Stmt, error) {
	if tx.ended {
		return nil, sql.ErrTxDone
	}
	return tx.db.PrepareContext(context.Background(), query)
}

// ExecContext is [Tx.Exec].
func (tx *Tx) ExecContext(_ context.Context, query string, args ...any) (sql.Result, error) {
	return tx.Exec(query, args...)
}

// QueryContext is [Tx.Query].
func (tx *Tx) QueryContext(_ context.Context, query string, args ...any) (*sql.Rows, error) {
	return tx.Query(query, args...)
}

// QueryRowContext is [Tx.QueryRow].
func (tx *Tx) QueryRowContext(_ context.Context, query string, args ...any) *sql.Row {
	return tx.QueryRow(query, args...)
}

// PrepareContext is [Tx.Prepare].
func (tx *Tx) PrepareContext(_ context.Context, query string) (*sql.Stmt, error) {
	return tx.Prepare(query)
}

// Begin begins a nested transaction, which is a savepoint. Its Rollback undoes all that has happened since,
// also through tx: rows, timers, calls and events. One that is still open at the end is rolled back.
func (tx *Tx) Begin() (*sql.Tx, error) {
	if tx.ended {
		return nil, sql.ErrTxDone
	}
	return tx.g.Nest()
}

// Emit adds an event to the result. It panics if v cannot be written as JSON. Like Answer and Refuse, it
// is only for commands, timers and notices.
func (tx *Tx) Emit(topic string, v any) { tx.send(fsm.Event(topic, must(envelope.EncodeValue(v)))) }

// Answer answers the waiting command with the given Entry.Index, and takes it out of its queue. It panics if v
// cannot be written as JSON.
func (tx *Tx) Answer(index uint64, v any) {
	tx.send(fsm.Answer(index, must(envelope.EncodeValue(v)), ""))
}

// Refuse is like Answer, but with an error.
func (tx *Tx) Refuse(index uint64, err error) {
	tx.send(fsm.Answer(index, nil, textOf(envelope.RefusalFirst(err))))
}

func (tx *Tx) send(o fsm.Output) {
	if !tx.canSend {
		panic(guard.Forbidden("events and answers are not allowed here: only a command, a timer or a notice has them"))
	}
	if g := tx.writer(); o.Call != 0 {
		check(g.Exec("delete from diarchy_calls where call = ?", int64(o.Call)))
	}
	tx.g.Outputs = append(tx.g.Outputs, o)
}

// reader and writer are for the library's statements on the author's behalf. These fail only by a mistake in
// the program or by a fault, and neither can be handled. So they panic, as Emit does.
func (tx *Tx) reader() *guard.Guard {
	if tx.ended {
		panic(sql.ErrTxDone)
	}
	return tx.g
}

func (tx *Tx) writer() *guard.Guard {
	check(tx.reader().CanWrite())
	return tx.g
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// run lends the transaction to the author's code. A fault of the connection takes the place of its error.
func (tx *Tx) run(moment *guard.Moment, work func(*Tx) error) (err error) {
	if tx.db, err = tx.g.Enter(moment); err != nil {
		return err
	}
	defer func() {
		if p := recover(); p != nil {
			err = &panicked{p, debug.Stack()}
		}
		tx.ended = true
		if fault := tx.g.Leave(); fault != nil {
			err = fault
		}
	}()
	return work(tx)
}

// panicked is a panic in the author's code.
type panicked struct {
	value any
	stack []byte
}

func (p *panicked) Error() string { return fmt.Sprintf("panic: %.4096s", fmt.Sprint(p.value)) }

func (p *panicked) Unwrap() error {
	err, _ := p.value.(error)
	return err
}
