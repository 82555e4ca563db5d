package sqlite_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/fsm/sqlite"
	"github.com/diarchy/diarchy/fsm/typed"
)

const (
	HoldSeats = typed.Command[Hold, struct{}]("hold")
	ErrTaken  = typed.Refusal("taken")
)

type Hold struct {
	Seats []int
	Guest string
}

func hold(tx *sqlite.Tx, h Hold) (none struct{}, _ error) {
	for _, seat := range h.Seats {
		_, err := tx.Exec("insert into held values (?, ?)", seat, h.Guest)
		if errors.Is(err, sqlite.ErrConstraint) {
			return none, fmt.Errorf("%w: seat %d", ErrTaken, seat) // this undoes the earlier seats, and their timers
		} else if err != nil {
			return none, err
		}
		tx.Timers().Set(fmt.Sprint(seat), tx.Time+int64(10*time.Minute), nil)
	}
	return none, nil
}

func expire(tx *sqlite.Tx, t fsm.Timer[json.RawMessage]) error {
	tx.Emit("expired", t.Key)
	_, err := tx.Exec("delete from held where seat = ?", t.Key)
	return err
}

func Seats() fsm.Machine {
	return sqlite.NewTyped(sqlite.TypedConfig{
		Name: "seats", Version: "1", Timer: expire,
		Migrations: []sqlite.Migration{{SQL: "create table held (seat integer primary key, guest text not null) strict"}},
	}, sqlite.OnCommand(HoldSeats, hold))
}

func TestTheManualsExample(t *testing.T) {
	r := fsmtest.Start(t, Seats())
	for _, step := range [][2]string{{"[1]", "<nil>"}, {"[2,1]", "taken: seat 1"}, {"[3]", "<nil>"}} {
		if _, err := r.Propose(`{"hold":{"seats":` + step[0] + "}}"); fmt.Sprint(err) != step[1] {
			t.Errorf("%s: %v", step[0], err)
		}
	}
	r.Advance(10 * time.Minute)
	if got := fmt.Sprint(r.Events()); got != `[{expired "1"} {expired "3"}]` {
		t.Errorf("the events are %s", got)
	}
	_, err := HoldSeats.Call(t.Context(), r, Hold{Seats: []int{1, 2, 3}})
	check(t, err)

	manual, err := os.ReadFile("../../docs/developing/sql.md")
	check(t, err)
	source, err := os.ReadFile("example_test.go")
	check(t, err)
	_, block, _ := strings.Cut(string(manual), "```go\n")
	if code, _, _ := strings.Cut(block, "```"); code == "" || !strings.Contains(string(source), code) {
		t.Errorf("this file lacks the lines of the manual:\n%s", code)
	}
}
