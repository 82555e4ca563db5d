package jobs

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
)

// newShop is the queue with the further command that docs/developing/queue.md gives it. It takes no snapshot, so the
// orders can be beside the state.
func newShop(orders map[string]string) *Queue {
	q := New()
	q.Decode = nil
	q.Handle = func(e fsm.Entry, command Command) (Job, error) {
		var c struct{ Pay string }
		if _ = json.Unmarshal(e.Data, &c); c.Pay != "" {
			defer q.dispatch()
			j, err := q.put(e, Put{Body: c.Pay, Tries: 20})
			if err == nil {
				orders[c.Pay] = "paid"
			}
			return j, err
		}
		j, err := q.handle(e, command)
		if j.State == Done {
			orders[j.Body] = "confirmed"
		}
		return j, err
	}
	return q
}

func TestMailIsSentAgainWithTheSameID(t *testing.T) {
	orders := map[string]string{}
	r := fsmtest.Start(t, newShop(orders))
	expect := func(command, answer, order string) {
		t.Helper()
		got, err := r.Propose(command)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, answer) || orders["a"] != order {
			t.Fatalf("%s: %s, and the order is %q", command, got, orders["a"])
		}
	}
	const mail = `"id":1,"body":"a"`
	expect(`{"pay":"a"}`, mail, "paid")
	expect(`{"take":{}}`, mail, "paid")
	r.Advance(time.Minute) // the worker has sent the mail, and hangs
	expect(`{"take":{}}`, mail, "paid")
	expect(`{"done":{"id":1,"attempt":1}}`, "not running", "paid")
	expect(`{"done":{"id":1,"attempt":2}}`, mail, "confirmed")
	expect(`{"done":{"id":1,"attempt":2}}`, "not running", "confirmed")
}
