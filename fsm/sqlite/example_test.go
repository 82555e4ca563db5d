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
)

type Hold struct {
	Seats []int
	Guest string
}

func Seats() fsm.Machine {
	return sqlite.New(sqlite.Config[Hold, any]{
		Name: "seats", Version: "1",
		Migrations: []sqlite.Migration{{SQL: "create table held (seat integer primary key, guest text not null) strict"}},
		Handle: func(tx *sqlite.Tx, h Hold) (any, error) {
			for _, seat := range h.Seats {
				_, err := tx.Exec("insert into held values (?, ?)", seat, h.Guest)
				if errors.Is(err, sqlite.ErrConstraint) {
					return nil, fmt.Errorf("seat %d is taken", seat) // this undoes the earlier seats, and their timers
				} else if err != nil {
					return nil, err
				}
				tx.Timers().Set(fmt.Sprint(seat), tx.Time+int64(10*time.Minute), nil)
			}
			return nil, nil
		},
		Timer: func(tx *sqlite.Tx, t fsm.Timer[json.RawMessage]) error {
			tx.Emit("expired", t.Key)
			_, err := tx.Exec("delete from held where seat = ?", t.Key)
			return err
		},
	})
}

func TestTheManualsExample(t *testing.T) {
	r := fsmtest.Start(t, Seats())
	for _, step := range [][2]string{{"[1]", "<nil>"}, {"[2,1]", "seat 1 is taken"}, {"[3]", "<nil>"}} {
		if _, err := r.Propose(`{"seats":` + step[0] + "}"); fmt.Sprint(err) != step[1] {
			t.Errorf("%s: %v", step[0], err)
		}
	}
	r.Advance(10 * time.Minute)
	if got := fmt.Sprint(r.Events()); got != `[{expired "1"} {expired "3"}]` {
		t.Errorf("the events are %s", got)
	}
	_, err := r.Propose(`{"seats":[1,2,3]}`)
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
