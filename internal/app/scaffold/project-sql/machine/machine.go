// Package machine is the state machine of yourplugin. Services import it to call its commands and queries.
package machine

import (
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/sqlite"
	"github.com/diarchy/diarchy/fsm/typed"
)

// The commands and queries, with their argument and result types. A service calls
// Add.Call(ctx, group, Order{…}), which sends {"add":{"item":"apples","count":3}}.
const (
	Add     = typed.Command[Order, Stock]("add")
	Take    = typed.Command[Order, Stock]("take")
	StockOf = typed.Query[Lookup, Stock]("stock")
)

// Callers recognise these errors with errors.Is.
const (
	ErrBadOrder  = typed.Refusal("expected an item, and a count from 1 to 1000000")
	ErrNotEnough = typed.Refusal("not enough in stock")
)

// An Order is an amount of an item.
type Order struct {
	Item  string `json:"item"`
	Count int    `json:"count"`
}

// A Lookup names an item.
type Lookup struct {
	Item string `json:"item"`
}

// Stock is the current amount of an item.
type Stock struct {
	Count   int       `json:"count"`
	Changed time.Time `json:"changed,omitzero"`
}

// migrations make the tables. To change these, add a step and raise the version. Never edit a
// step that has run.
var migrations = []sqlite.Migration{
	{SQL: `create table items (
		item    text primary key,
		count   integer not null check (count >= 0),
		changed timestamp not null
	) without rowid`},
}

// New returns an empty state machine. Keep its name: Diarchy gives it only the snapshots that
// were written under that name.
func New() fsm.Machine {
	config := sqlite.TypedConfig{
		Name: "yourplugin", Version: "1", Migrations: migrations,
		Invariant: invariant, Commands: fsm.Draw(example), Queries: fsm.Draw(exampleQuery),
	}
	return sqlite.NewTyped(config,
		sqlite.OnCommand(Add, add),
		sqlite.OnCommand(Take, take),
		sqlite.OnQuery(StockOf, stockOf),
	)
}

// Each command is a transaction: after an error or a panic it has had no effect. Every replica
// runs the same commands in the same order, and must reach the same state. So a handler may use
// only its arguments. Use tx.When() for the time, and tx.NewID() for a new identifier.

func add(tx *sqlite.Tx, o Order) (Stock, error) { return change(tx, o, o.Count) }

func take(tx *sqlite.Tx, o Order) (Stock, error) { return change(tx, o, -o.Count) }

func change(tx *sqlite.Tx, o Order, by int) (Stock, error) {
	if o.Item == "" || o.Count < 1 || o.Count > 1_000_000 {
		return Stock{}, ErrBadOrder
	}
	s, err := stockOf(tx, Lookup{Item: o.Item})
	if err != nil {
		return Stock{}, err
	}
	if s.Count, s.Changed = s.Count+by, tx.When(); s.Count < 0 {
		return Stock{}, ErrNotEnough
	}
	_, err = tx.Exec(`insert into items (item, count, changed) values (?, ?, ?)
		on conflict do update set count = excluded.count, changed = excluded.changed`, o.Item, s.Count, s.Changed)
	return s, err
}

func stockOf(tx *sqlite.Tx, l Lookup) (s Stock, err error) {
	err = tx.QueryRow("select count, changed from items where item = ?", l.Item).Scan(&s.Count, &s.Changed)
	if errors.Is(err, sql.ErrNoRows) {
		return Stock{}, nil
	}
	return s, err
}

// invariant says what must always hold. Tests and 'diarchy plugin verify' search for
// commands that break it, and an upgrade checks it on the real state.
func invariant(tx *sqlite.Tx, _ fsm.Step) error {
	var below int
	if err := tx.QueryRow("select count(*) from items where count < 0").Scan(&below); err != nil {
		return err
	}
	if below > 0 {
		return fmt.Errorf("the stock of %d items is below zero", below)
	}
	return nil
}

// example returns a random command. Tests and 'diarchy plugin verify' use these examples,
// so add one for every new command.
func example(r *rand.Rand) []byte {
	o := Order{Item: exampleItem(r), Count: r.IntN(20)}
	all := [][]byte{
		Add.MustEncode(o),
		Add.MustEncode(o), // twice, so that Take often succeeds
		Take.MustEncode(o),
	}
	return all[r.IntN(len(all))]
}

func exampleQuery(r *rand.Rand) []byte { return StockOf.MustEncode(Lookup{Item: exampleItem(r)}) }

func exampleItem(r *rand.Rand) string { return fmt.Sprintf("item %d", r.IntN(10)) }
