package sqlite_test

// What the libraries of all languages must do alike is tested in sdks/pluginsuite. Here is what only Go has.

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/fsm/sqlite"
	"github.com/diarchy/diarchy/plugins/plugintest"
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard) // the stacks of commands that panic on purpose
	goleak.VerifyTestMain(m)
}

// A transfer moves money, and moves it back after a while if it is a loan. It may wait for the next transfer.
type transfer struct {
	From, To, Amount int
	Loan, Wait       bool
}

const accounts = 100

func bank() fsm.Machine {
	return sqlite.New(sqlite.Config[transfer, int]{
		Name: "bank", Version: "1",
		Migrations: []sqlite.Migration{
			{SQL: "create table accounts (id integer primary key, balance integer not null check (balance >= 0))"},
			{Func: func(tx *sqlite.Tx) error {
				_, err := tx.Exec("insert into accounts select value, 100 from generate_series(0, ?)", accounts-1)
				return err
			}},
		},
		Handle: func(tx *sqlite.Tx, t transfer) (int, error) {
			left, err := t.move(tx)
			if call, ok := tx.Calls("next").Next(); ok {
				tx.Answer(call.Index, left)
			}
			if t.Loan {
				tx.Timers().Set(tx.NewID(), tx.Time+int64(time.Millisecond), transfer{From: t.To, To: t.From, Amount: t.Amount})
			}
			if err == nil && t.Wait {
				err = tx.Calls("next").Wait()
			}
			return left, err
		},
		Timer: func(tx *sqlite.Tx, timer fsm.Timer[json.RawMessage]) error {
			var t transfer
			if err := json.Unmarshal(timer.Value, &t); err != nil {
				return err
			}
			_, err := t.move(tx)
			return err
		},
		Query: func(tx *sqlite.Tx, _ []byte) (any, error) {
			var all string
			err := tx.QueryRow("select group_concat(balance order by id) from accounts").Scan(&all)
			return all, err
		},
		Invariant: func(tx *sqlite.Tx, _ fsm.Step) error {
			var sum int
			if err := tx.QueryRow("select sum(balance) from accounts").Scan(&sum); err != nil || sum == 100*accounts {
				return err
			}
			return fmt.Errorf("the sum is %d", sum)
		},
		Commands: fsm.Draw(func(r *rand.Rand) []byte {
			return encoded(transfer{r.IntN(5), r.IntN(5), r.IntN(60), r.IntN(4) == 0, r.IntN(4) == 0})
		}),
		Next: func(tx *sqlite.Tx, r *rand.Rand) ([]byte, error) {
			t := transfer{From: r.IntN(5), To: r.IntN(5)}
			err := tx.QueryRow("select balance from accounts where id = ?", t.From).Scan(&t.Amount)
			return encoded(t), err
		},
	})
}

func (t transfer) move(tx *sqlite.Tx) (left int, err error) {
	if _, err := tx.Exec("update accounts set balance = balance + ? where id = ?", t.Amount, t.To); err != nil {
		return 0, err
	}
	if tx.Emit("moved", t); t.Amount == 13 {
		panic("halfway")
	}
	err = tx.QueryRow("update accounts set balance = balance - ? where id = ? returning balance", t.Amount, t.From).Scan(&left)
	if errors.Is(err, sqlite.ErrConstraint) {
		return 0, errors.New("not enough")
	}
	return left, err
}

func encoded(v any) []byte {
	b, _ := json.Marshal(v)
	return b
}

func TestContract_extended(t *testing.T) {
	t.Parallel()
	fsmtest.Run(t, fsmtest.InProcess(bank), fsmtest.Options{Commands: 60, Queries: [][]byte{nil}})
}

func TestContractAsAPlugin_long(t *testing.T) {
	t.Parallel()
	fsmtest.Run(t, plugintest.Factory(t, fsmtest.InProcess(bank)), fsmtest.Options{Queries: [][]byte{nil}})
}

// BenchmarkTransfer measures a command with two updates and an event, in batches of several sizes.
func BenchmarkTransfer(b *testing.B) {
	for _, size := range []int{1, 64} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			m, _ := open(b, bank(), b.TempDir())
			batch, results := fsm.Batch{Host: []byte("mark")}, make([]fsm.Result, size)
			for i := range 2 * size {
				batch.Entries = append(batch.Entries, fsm.Entry{Index: 1, Data: encoded(transfer{From: i % 2, To: 1 - i%2, Amount: 1})})
			}
			all := batch.Entries
			b.ReportAllocs()
			b.ResetTimer()
			for done := 0; done < b.N; done += size {
				batch.Entries = all[done%(2*size):][:size]
				if err := m.Apply(b.Context(), batch, results); err != nil || results[0].Err != "" {
					b.Fatal(err, results[0].Err)
				}
			}
		})
	}
}
