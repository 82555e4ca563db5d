package pending

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// A Call is one submission of a batch of commands, or of one control entry.
type Call struct {
	Failures FailureCounter     // nil for control entries, which are not counted
	Waited   time.Duration      // for admission
	Control  codec.Control      // the type of its one entry; 0 for commands
	Single   [1]engine.Proposal // the memory for a batch of one

	done func(i int, r service.Receipt, err error)
	open atomic.Int64 // the commands that are not completed yet, plus one until Submitted
	stop func() bool  // unregisters from the context; may be nil
}

// A FailureCounter counts the commands that end with an error. Any goroutine may call it.
type FailureCounter interface{ CountFailure(error) }

// NewCall returns a call of n commands, for each of which it calls done once. The caller must call Submitted.
func NewCall(n int, done func(i int, r service.Receipt, err error)) *Call {
	c := &Call{done: done}
	c.open.Store(int64(n) + 1)
	return c
}

// OnCancel calls f if ctx ends before all commands are completed. It must come before Submitted.
func (c *Call) OnCancel(ctx context.Context, f func()) { c.stop = context.AfterFunc(ctx, f) }

// Submitted ends the setup of the call.
func (c *Call) Submitted() { c.release() }

// Complete gives the i-th command its result. It does not block.
func (c *Call) Complete(i int, r service.Receipt, err error) {
	if err != nil && c.Failures != nil {
		c.Failures.CountFailure(err)
	}
	c.done(i, r, err)
	c.release()
}

// release unregisters the call from its context after the last result, because a long-lived context would keep the
// call in memory.
func (c *Call) release() {
	if c.open.Add(-1) == 0 && c.stop != nil {
		c.stop()
	}
}
