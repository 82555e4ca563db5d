package plugins

import (
	"context"

	"github.com/diarchy/diarchy/fsm"
)

var takingOver = &call{"a step of a takeover", true}

// watchedTakeOver returns the machine's TakeOver for the host; nil for nil. The readers move with the machine. No
// query comes before that.
func (m *instance) watchedTakeOver(step fsm.TakeOver) fsm.TakeOver {
	if step == nil {
		return nil
	}
	return func(ctx context.Context, r fsm.TakeOverRequest) (bool, error) {
		m.process.calls.await(takingOver)
		defer m.process.calls.answered()
		migrated, err := step(ctx, r)
		if err == nil && r.Step == fsm.MoveIn && m.readers != nil {
			m.readers.close()
			m.readers = newReaders(m.process, r.Dir)
		}
		return migrated, err
	}
}

// gated returns a Select that passes the gate of the present directory; nil for nil.
func (m *instance) gated(run fsm.Select) fsm.Select {
	if run == nil {
		return nil
	}
	return func(ctx context.Context, s fsm.Statement) (fsm.Selection, error) {
		return m.readers.wal.Select(run)(ctx, s)
	}
}

// EndReaders is for a machine that passes its files on. The queries that its readers would have answered fail from now on.
func (m *instance) EndReaders() { m.readers.close() }
