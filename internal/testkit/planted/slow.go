package planted

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// Slow names a machine without state, whose commands say how long they take, such as "20ms". It sleeps, so its capacity
// is the same on every computer. It is not among Names.
const Slow = "slow"

type slow struct{ fsm.Base }

// MayAnswerMuch implements fsm.Brief, so that a batch is one sleep.
func (slow) MayAnswerMuch([]byte) bool { return false }

// Apply implements fsm.Machine.
func (slow) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	var sum time.Duration
	for i, e := range b.Entries {
		d, err := time.ParseDuration(string(e.Data))
		if sum += d; err != nil {
			results[i].Err = err.Error()
		}
	}
	time.Sleep(sum)
	return nil
}
