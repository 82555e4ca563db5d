package planted

import (
	"context"

	"github.com/diarchy/diarchy/fsm"
)

// Overdue names a machine without state, one of whose timers fails while another is overdue for ever. It is not among Names.
const Overdue = "overdue"

type overdue struct{ fsm.Base }

// Open implements fsm.Machine.
func (overdue) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{
		Name: Overdue, Version: "1", Capabilities: fsm.Capabilities{Ticks: true},
		FailingTimers: func() fsm.FailingTimers { return fsm.FailingTimers{Count: 1, Newest: "planted"} },
	}, nil
}

// Apply implements fsm.Machine.
func (overdue) Apply(_ context.Context, _ fsm.Batch, results []fsm.Result) error {
	results[len(results)-1].Due = 1
	return nil
}
