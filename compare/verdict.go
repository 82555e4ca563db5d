package compare

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/lab/history"
)

const (
	// checkWithin is the time limit for the linearizability check.
	checkWithin = 5 * time.Second
	// readBackWithin is the time limit for reading the final values. readers is the number of
	// goroutines that read them.
	readBackWithin = 10 * time.Second
	readers        = 64
)

// verdict reads the final values and checks the whole history against the model. Call it
// only after the load has ended.
func (w *witness) verdict(ctx context.Context, c Client) Verdict {
	v := Verdict{Linearizable: "unknown", Lost: w.orders.twice}
	var why []string
	say := func(format string, args ...any) { why = append(why, fmt.Sprintf(format, args...)) }
	if v.Lost > 0 {
		say("%d acknowledged writes have the same position as another write", v.Lost)
	}
	if w.noModel {
		say("only the order of its commands was checked: there is no model of this machine")
		v.Why = strings.Join(why, "; ")
		return v
	}
	readBack := w.readBack(ctx, c)
	lost, doubled := 0, 0
	if readBack == nil {
		lost, doubled = w.countLost()
	}
	if lost > 0 {
		say("%d acknowledged increments are missing", lost)
	}
	if doubled > 0 {
		say("%d increments took effect twice", doubled)
	}
	v.Checked, v.Lost, v.Doubled = w.history.Len(), max(v.Lost, lost), doubled
	switch w.history.Check(checkWithin) {
	case history.Linearizable:
		v.Linearizable = "yes"
	case history.NotLinearizable:
		v.Linearizable = "no"
		say("no order of the operations explains the clients' answers")
	default:
		say("the check did not finish within %s", checkWithin)
	}
	if readBack != nil {
		if v.Linearizable == "yes" {
			v.Linearizable = "unknown"
		}
		say("the final values could not be read: %v", readBack)
	}
	if v.Checked == 0 {
		v.Linearizable = "unknown"
		say("no operation could be checked")
	}
	v.Why = strings.Join(why, "; ")
	return v
}

// readBack reads every key of the history once more and adds the reads to the history.
func (w *witness) readBack(ctx context.Context, c Client) error {
	ctx, cancel := context.WithTimeout(ctx, readBackWithin)
	defer cancel()
	queue := make(chan history.Input, len(w.used))
	for key, read := range w.used {
		queue <- history.Input{Kind: read, Key: key}
	}
	close(queue)
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var all sync.WaitGroup
	for i := range readers {
		all.Go(func() {
			for read := range queue {
				if err := w.readLast(ctx, c, i, read); err != nil {
					stop(err) // keeps the first error
					return
				}
			}
		})
	}
	all.Wait()
	return context.Cause(ctx)
}

func (w *witness) readLast(ctx context.Context, c Client, reader int, read history.Input) error {
	call := w.history.Begin(reader, read)
	a, err := c.Do(ctx, Op{Kind: opKinds[read.Kind], Key: read.Key})
	if err != nil {
		return err
	}
	call.Answered(outputOf(a))
	if n := w.counters[read.Key]; n != nil {
		n.last = a.Number
	}
	return nil
}

// countLost compares the counters' final values with the acknowledged increments.
func (w *witness) countLost() (lost, doubled int) {
	for _, n := range w.counters {
		lost += int(max(0, n.acked-n.last))
		doubled += int(max(0, n.last-n.acked-n.maybe))
	}
	return lost, doubled
}
