// Package sqlite makes a machine whose state is a SQLite database. Its author writes plain SQL with the methods of
// database/sql, and no snapshot, restore or commit. It needs no cgo, and runs as a plugin or inside a node.
//
//	const Take = typed.Command[Order, int]("take")
//
//	func take(tx *sqlite.Tx, o Order) (left int, err error) {
//		err = tx.QueryRow("update items set count = count - ? where item = ? returning count", o.Count, o.Item).Scan(&left)
//		return left, err
//	}
//
//	func main() {
//		sdk.Serve(sqlite.NewTyped(sqlite.TypedConfig{
//			Name: "store", Version: "1",
//			Migrations: []sqlite.Migration{{SQL: "create table items (item text primary key, count integer check (count >= 0))"}},
//		}, sqlite.OnCommand(Take, take)))
//	}
//
// Each command is a transaction. If it returns an error or panics, it has no effect on rows, timers, calls and
// events; its sender gets an error, and the group goes on. A fault of one replica, such as a full disk, loses
// that replica's machine instead, even if the command ignores the error.
//
// All state must be in the database: a variable is neither rolled back nor saved. SQL's time and chance come from
// the entry, and what would still differ between replicas is refused.
//
// Read typed.go and machine.go first, then tx.go and apply.go.
package sqlite

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"os"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/format"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/guard"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/store"
	"github.com/diarchy/diarchy/internal/machine/envelope"
)

// Config describes a machine with commands of type C and answers of type R. Only Handle is required.
//
// Answers, events and the results of queries are sent as JSON, except that a []byte is sent as it is.
type Config[C, R any] struct {
	// Name and Version are those of [fsm.Opened].
	Name, Version string

	// Migrations make the schema. Add steps at the end, and never change one that has run. A group runs new steps
	// in an upgrade, in one transaction, so one that fails changes nothing.
	Migrations []Migration

	// Handle executes one command. With [fsm.ErrLater], which [Calls.Wait] returns, its changes stay and its
	// sender waits. Any other error undoes it, and is the sender's answer. So its text must be equal on
	// every replica. An error that wraps [fsm.ErrLost], or a failure of the operating system, loses the machine.
	Handle func(tx *Tx, command C) (R, error)

	// Decode decodes a command. nil means [fsm.StrictJSON].
	Decode func(data []byte) (C, error)

	// Query answers a query. It can only read, and sees the state after one batch. Several run at once, and
	// beside commands.
	Query func(tx *Tx, query []byte) (any, error)

	// Timer gets each of [Tx.Timers] that is due. After an error or a panic it is undone, and tried again after a
	// second, then two, and so on up to an hour.
	Timer func(tx *Tx, timer fsm.Timer[json.RawMessage]) error

	// Notice is told when a caller has ended or has given up a call. The calls that this ends have left their
	// queues already, and stay out even if Notice fails. They are in withdrawn, the oldest first.
	Notice func(tx *Tx, notice fsm.Notice, withdrawn []fsm.Call) error

	// Import is for an upgrade from a machine whose state was in memory. It inserts the rows, timers and calls
	// of that version's snapshot, after all migrations.
	Import func(tx *Tx, version string, snapshot io.Reader) error

	// Invariant says what must always hold; see [fsm.Invariant]. It can only read.
	Invariant func(tx *Tx, last fsm.Step) error

	// Commands and Queries generate examples for tests; see [fsm.Opened]. Next makes one command that suits the
	// state. It can only read.
	Commands, Queries fsm.Examples
	Next              func(tx *Tx, r *rand.Rand) ([]byte, error)

	// QueriesIgnoreTime is that of [fsm.Capabilities].
	QueriesIgnoreTime bool
}

// reverseKey is set by 'diarchy plugin verify' in one of its processes.
const reverseKey = "DIARCHY_VERIFY_REVERSE"

// A Machine is an [fsm.Machine] on SQLite. Embed it to add an optional interface, such as [fsm.RoomFreer]. A type that
// also replaces Snapshot must clear [fsm.Capabilities].CanonicalSnapshots in its Open, unless it keeps that promise.
type Machine[C, R any] struct {
	config  Config[C, R]
	store   *store.Store
	version string // SQLite's
	mistake error  // in the arguments of NewTyped
	isTyped bool   // made by NewTyped

	// These follow the database between batches.
	size   int64
	timers timerState

	noticeFailure string // in the last batch
}

// New returns an empty machine with one handler for all commands, in any encoding. Most programs use [NewTyped].
func New[C, R any](c Config[C, R]) *Machine[C, R] {
	if c.Decode == nil {
		c.Decode = fsm.StrictJSON[C]
	}
	return &Machine[C, R]{config: c}
}

// Open implements [fsm.Machine]. Without [fsm.Dir] the database is in a temporary directory, which Close removes.
func (m *Machine[C, R]) Open(ctx context.Context) (o fsm.Opened, err error) {
	c := &m.config
	if m.mistake != nil {
		return o, m.mistake
	}
	if c.Handle == nil {
		return o, errors.New("the machine's sqlite.Config has no Handle")
	}
	if m.store, err = store.Open(fsm.Dir(ctx), os.Getenv(reverseKey) == "1"); err != nil {
		return o, err
	}
	o = fsm.Opened{
		Name: c.Name, Version: c.Version, Commands: c.Commands, Queries: c.Queries,
		Size: func() int64 { return m.size }, Select: m.store.Select, CheckFile: m.store.CheckFile,
		FailingTimers: func() fsm.FailingTimers { return m.timers.failing },
		NoticeFailure: func() string { return m.noticeFailure },
		Capabilities: fsm.Capabilities{
			Durable: true, SQL: true, Events: true, Callers: true, Waiting: true, QueriesIgnoreTime: c.QueriesIgnoreTime,
			Ticks: c.Timer != nil, LateTimers: c.Timer != nil, KeepsValues: true, CanonicalSnapshots: true, TypedCalls: m.isTyped,
			BatchedNotices: c.Notice == nil, Seeded: true,
		},
	}
	if fsm.Dir(ctx) != "" && store.CanShare {
		o.TakeOver = m.takeOver
	}
	if c.Invariant != nil {
		o.Invariant = m.invariant
	}
	if c.Next != nil {
		o.Next = m.next
	}
	if err := m.resume(ctx, &o); err != nil {
		m.store.Close()
		return fsm.Opened{}, err
	}
	return o, nil
}

// resume continues with the state in the directory, or begins with an empty one.
func (m *Machine[C, R]) resume(ctx context.Context, o *fsm.Opened) (err error) {
	fits := false
	if w := m.store.Writer(); w != nil {
		if o.Host, err = m.store.Mark(); err != nil {
			return err
		}
		if fits, err = areDone(w, m.config.Migrations); err != nil {
			return err
		}
	}
	switch {
	case !fits && o.Host != nil:
		return errors.New("the database was made by other migrations than this program's, and they run only in an upgrade: " +
			"put the earlier program back, and then use 'diarchy deploy' or 'diarchy group upgrade'")
	case !fits:
		if err := m.store.Create(ctx, m.migrate(ctx, "")); err != nil {
			return err
		}
	}
	if m.version, err = m.store.Version(); err != nil {
		return err
	}
	if o.Waiting, err = waitingCalls(m.store.Writer()); err != nil {
		return err
	}
	return m.catchUp()
}

// catchUp reads what the machine keeps of a new database.
func (m *Machine[C, R]) catchUp() (err error) {
	if m.size, err = format.Size(m.store.Writer().Conn); err != nil {
		return err
	}
	return m.watchTimers()
}

// Query implements [fsm.Machine]. A fault fails the query, but does not lose the machine.
func (m *Machine[C, R]) Query(ctx context.Context, q fsm.Query) (answer []byte, err error) {
	if m.config.Query == nil {
		return nil, fsm.ErrUnsupported
	}
	entry := fsm.Entry{Index: q.Index, Time: q.Time, Data: q.Data}
	err = m.read(ctx, entry, &guard.Moment{Index: q.Index, Time: q.Time}, func(tx *Tx) error {
		v, err := m.config.Query(tx, q.Data)
		if err == nil {
			answer, err = envelope.EncodeValue(v)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return answer, nil
}

func (m *Machine[C, R]) invariant(ctx context.Context, last fsm.Step) error {
	return m.read(ctx, fsm.Entry{}, nil, func(tx *Tx) error { return m.config.Invariant(tx, last) })
}

func (m *Machine[C, R]) next(ctx context.Context, seed uint64, n int) ([][]byte, error) {
	r, all := rand.New(rand.NewPCG(seed, 0)), make([][]byte, n)
	return all, m.read(ctx, fsm.Entry{}, nil, func(tx *Tx) (err error) {
		for i := 0; i < n && err == nil; i++ {
			all[i], err = m.config.Next(tx, r)
		}
		return err
	})
}

func (m *Machine[C, R]) read(ctx context.Context, e fsm.Entry, moment *guard.Moment, work func(*Tx) error) error {
	return m.store.Query(ctx, func(g *guard.Guard) error {
		tx := &Tx{Entry: e, ctx: ctx, g: g}
		if moment != nil {
			tx.generator = fsm.NewGenerator(e)
		}
		err := tx.run(moment, work)
		if _, ok := errors.AsType[*panicked](err); ok {
			report(err, "a read has failed")
		}
		return err
	})
}

// Snapshot implements [fsm.Machine].
func (m *Machine[C, R]) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	return m.store.Snapshot(fsm.WantsPages(ctx))
}

// Restore implements [fsm.Machine]. It runs the migrations that the snapshot lacks.
func (m *Machine[C, R]) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if err := m.store.Restore(ctx, r, info.Host, m.migrate(ctx, info.Version)); err != nil {
		return err
	}
	return m.catchUp()
}

// Digest returns [fsm.ErrUnsupported].
func (*Machine[C, R]) Digest(context.Context) ([]byte, error) { return nil, fsm.ErrUnsupported }

// Interpreter implements [fsm.Interpreted].
func (m *Machine[C, R]) Interpreter() string { return "SQLite " + m.version }

// Close implements [fsm.Machine]. It interrupts the statements that are running.
func (m *Machine[C, R]) Close() error {
	if m.store != nil {
		m.store.Close()
	}
	return nil
}
