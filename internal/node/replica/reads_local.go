package replica

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/text/exception"
)

// localQueries runs queries on a machine in this process. One goroutine is enough while they are
// quick. A second one is always ready to take over, so that a slow query delays no other.
type localQueries struct {
	ctx     context.Context
	log     *slog.Logger
	machine fsm.Machine
	queries []fsm.Query
	done    func(i int, answer []byte, err error)

	next    atomic.Int64
	ready   atomic.Bool  // another goroutine was started, but has not taken a query yet
	helpers atomic.Int64 // how many were started
}

// After quickHelpers goroutines, each further one starts only after helperPause. A query is also slow while it
// waits for the garbage collector, and then a goroutine for each would make all their answers at once.
const (
	quickHelpers = 16
	helperPause  = 5 * time.Millisecond
)

func (w *localQueries) run() {
	for first := true; ; first = false {
		i := int(w.next.Add(1)) - 1
		if first {
			w.ready.Store(false)
		}
		if i >= len(w.queries) {
			return
		}
		if i+1 < len(w.queries) && !w.ready.Swap(true) {
			if w.helpers.Add(1) <= quickHelpers {
				go w.run()
			} else {
				time.AfterFunc(helperPause, w.run)
			}
		}
		answer, err := w.query(i)
		w.done(i, answer, err)
	}
}

// query turns a panic of the machine into an error. A query changes nothing, so the machine can go
// on, and no caller could recover on this goroutine.
func (w *localQueries) query(i int) (answer []byte, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the machine has panicked: %v", p)
			w.log.Error("a query has panicked", exception.PanicKey, p, "stack", string(debug.Stack()))
		}
	}()
	if err := w.ctx.Err(); err != nil {
		return nil, err
	}
	return w.machine.Query(w.ctx, w.queries[i])
}
