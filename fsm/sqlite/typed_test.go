package sqlite_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustertest"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/fsm/sqlite"
	"github.com/diarchy/diarchy/fsm/typed"
	"github.com/diarchy/diarchy/plugins/sdk"
)

// This is the main function of a plugin that counts words.
func ExampleNewTyped() {
	const Count = typed.Command[string, int]("count")
	count := func(tx *sqlite.Tx, word string) (n int, err error) {
		err = tx.QueryRow("insert into words values (?, 1) on conflict do update set n = n + 1 returning n", word).Scan(&n)
		return n, err
	}
	sdk.Serve(sqlite.NewTyped(sqlite.TypedConfig{
		Name: "words", Version: "1",
		Migrations: []sqlite.Migration{{SQL: "create table words (word text primary key, n integer)"}},
	}, sqlite.OnCommand(Count, count)))
}

func TestTypedRefusalsSurvive(t *testing.T) {
	const displace, ask = typed.Command[int, int]("displace"), typed.Query[int, int]("ask")
	wrapped := fmt.Errorf("your place: %w", ErrTaken)
	r := fsmtest.Start(t, sqlite.NewTyped(sqlite.TypedConfig{},
		sqlite.OnQuery(ask, func(*sqlite.Tx, int) (int, error) { return 0, wrapped }),
		sqlite.OnCommand(displace, func(tx *sqlite.Tx, _ int) (int, error) {
			if call, ok := tx.Calls("all").Next(); ok {
				tx.Refuse(call.Index, wrapped)
			}
			return 0, tx.Calls("all").Wait()
		})))
	first := r.Caller("ann").Send(string(displace.MustEncode(0)))
	_, waits := displace.Call(t.Context(), r.Caller("bob"), 0)
	_, deferred := first.Answer()
	_, asked := ask.Call(t.Context(), r, 0)
	if !errors.Is(waits, fsm.ErrLater) || !errors.Is(deferred, ErrTaken) || !errors.Is(asked, ErrTaken) {
		t.Error(waits, deferred, asked)
	}
}

func TestOnlyARollbackIsRefused_extended(t *testing.T) {
	const pay = typed.Command[string, any]("pay")
	handle := func(tx *sqlite.Tx, result string) (any, error) {
		var id int
		err := tx.QueryRow("insert into payments default values returning id").Scan(&id)
		return map[string]any{"long": make([]byte, 2<<20), "NaN": math.NaN(), "id": id}[result], err
	}
	config := sqlite.TypedConfig{Name: "payroll", Migrations: []sqlite.Migration{{SQL: "create table payments (id integer primary key)"}}}
	payroll := func() fsm.Machine { return sqlite.NewTyped(config, sqlite.OnCommand(pay, handle)) }
	clustertest.Run(t, clustertest.Config{Machine: payroll}, func(t *testing.T, c *clustertest.Cluster) {
		_, kept := pay.Call(t.Context(), c.Group(), "long")
		_, undone := pay.Call(t.Context(), c.Group(), "NaN")
		if id, err := pay.Call(t.Context(), c.Group(), "id"); id != 2.0 || !errors.Is(kept, client.ErrResultGone) || !errors.Is(undone, client.ErrRefused) {
			t.Error(id, err, kept, undone)
		}
	})
}

func TestTypedMistakes(t *testing.T) {
	handler := sqlite.OnCommand(HoldSeats, hold)
	for want, m := range map[string]fsm.Machine{
		"two handlers":    sqlite.NewTyped(sqlite.TypedConfig{}, handler, handler),
		"takes no Handle": sqlite.NewTyped(sqlite.TypedConfig{Decode: fsm.StrictJSON[[]byte]}),
	} {
		if _, err := m.Open(t.Context()); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("expected %q, got %v", want, err)
		}
	}
}

func TestOnTheTestCluster_long(t *testing.T) {
	clustertest.Run(t, clustertest.Config{Machine: Seats}, func(t *testing.T, c *clustertest.Cluster) {
		var seat atomic.Int64
		c.Chaos(16*time.Second, func(ctx context.Context, _ *rand.Rand) error {
			_, err := HoldSeats.Call(ctx, c.Group(), Hold{Seats: []int{int(seat.Add(1))}}) // ErrTaken if it is executed twice
			if errors.Is(err, client.ErrResultGone) {                                      // its reply was lost, and then every node restarted
				return nil
			}
			return err
		})
	})
}
