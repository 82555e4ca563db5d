package sqlite_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/fsm/sqlite"
)

func TestReplicaLetsACommandPassALateTimer(t *testing.T) {
	r := fsmtest.Start(t, sqlite.New(sqlite.Config[bool, int]{
		Handle: func(tx *sqlite.Tx, sets bool) (int, error) {
			if sets {
				tx.Timers().SetLate("a", tx.Time+1, "value")
			}
			return tx.Timers().Len(), nil
		},
		Timer: func(tx *sqlite.Tx, timer fsm.Timer[json.RawMessage]) error {
			tx.Emit(timer.Key, []byte(timer.Value))
			return nil
		},
	}))
	for _, command := range []string{"true", "false"} {
		if got, err := r.Propose(command); got != "1" {
			t.Errorf("%s timers are set: %v", got, err)
		}
		r.Time = r.Time.Add(time.Second)
	}
	r.Advance(0)
	if got := r.Events(); len(got) != 1 || got[0].Data != `"value"` {
		t.Errorf("the events are %q", got)
	}
}

// If the first command changed the schema, the rollback in the second would end its rows, but only in the same batch.
func TestFirstLateTimerDoesNotShowTheCutOfBatches(t *testing.T) {
	m := sqlite.New(sqlite.Config[bool, int]{
		Migrations: []sqlite.Migration{{SQL: "create table t (v); insert into t values (1), (2), (3)"}},
		Timer:      func(*sqlite.Tx, fsm.Timer[json.RawMessage]) error { return nil },
		Handle: func(tx *sqlite.Tx, sets bool) (count int, _ error) {
			if sets {
				tx.Timers().SetLate("a", tx.Time+1, nil)
				return 0, nil
			}
			rows, err := tx.Query("select v from t order by rowid")
			if err != nil {
				return 0, err
			}
			for ; rows.Next(); count++ {
				nested, err := tx.Begin()
				if err != nil {
					return 0, err
				}
				_ = nested.Rollback()
			}
			return count, rows.Err()
		},
	})
	fsmtest.Start(t, m)
	results := make([]fsm.Result, 2)
	b := fsm.Batch{Time: 1, Entries: []fsm.Entry{{Index: 1, Time: 1, Data: []byte("true")}, {Index: 2, Time: 1, Data: []byte("false")}}}
	if err := m.Apply(t.Context(), b, results); err != nil || string(results[1].Value) != "3" {
		t.Errorf("%s %s, %v", results[1].Value, results[1].Err, err)
	}
}
