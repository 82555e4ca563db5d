// Package machine is the state machine of yourplugin. Services import it to call its commands and queries.
package machine

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/fsm"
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

// Store is the replicated state. It is saved as JSON, so all its fields must be exported.
type Store struct {
	Items map[string]Stock `json:"items"`
}

// New returns an empty state machine. Keep its name, and raise its version when you change
// the format of the state or the commands.
func New() fsm.Machine {
	config := typed.Config[Store]{
		Name: "yourplugin", Version: "1",
		Invariant: (*Store).invariant, Commands: fsm.Draw(example), Queries: fsm.Draw(exampleQuery),
	}
	return typed.New(config,
		typed.OnCommand(Add, (*Store).add),
		typed.OnCommand(Take, (*Store).take),
		typed.OnQuery(StockOf, (*Store).stockOf),
	)
}

// Every replica runs the same commands in the same order, and must reach the same state. So a
// handler may use only its arguments and the state. Use c.When() for the time, c.NewID() for a new
// identifier, c.Random() for random numbers, and fsm.Sorted to iterate over a map.

func (s *Store) add(c *typed.Context, o Order) (Stock, error) { return s.change(c, o, o.Count) }

func (s *Store) take(c *typed.Context, o Order) (Stock, error) { return s.change(c, o, -o.Count) }

// change validates first, because an error undoes nothing.
func (s *Store) change(c *typed.Context, o Order, by int) (Stock, error) {
	if o.Item == "" || o.Count < 1 || o.Count > 1_000_000 {
		return Stock{}, ErrBadOrder
	}
	stock := Stock{Count: s.Items[o.Item].Count + by, Changed: c.When()}
	if stock.Count < 0 {
		return Stock{}, ErrNotEnough
	}
	s.Items[o.Item] = stock
	return stock, nil
}

func (s *Store) stockOf(_ *typed.Context, l Lookup) (Stock, error) { return s.Items[l.Item], nil }

// invariant says what must always hold. Tests and 'diarchy plugin verify' search for
// commands that break it, and an upgrade checks it on the real state.
func (s *Store) invariant(fsm.Step) error {
	for item, stock := range fsm.Sorted(s.Items) {
		if stock.Count < 0 {
			return fmt.Errorf("the stock of %q is %d", item, stock.Count)
		}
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
