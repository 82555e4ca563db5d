package world

import (
	"bytes"
	"context"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/fsm"
)

// plugin is a machine that answers as one in another process does. Each exchange takes time, queries come in
// batches and overtake commands, and they can see a command before the replica has its result. A replica
// asks such a machine before a quorum has confirmed a read.
type plugin struct {
	*ledger.Machine
	on    *Computer
	delay time.Duration // one way
}

// machines is World.Machines without a planted fault.
func (w *World) machines(p *Process, group, name string) (fsm.Factory, error) {
	factory, err := w.Ledger.Factory(p.Computer.Name, p.Alive, group, name)
	if err != nil {
		return nil, err
	}
	return p.Computer.ifInstalled(group, func(ctx context.Context) (fsm.Machine, error) {
		made, err := factory(ctx)
		m := made.(*ledger.Machine)
		m.Past, m.Checks = p.past, w.Checks
		if w.Plan.Setup.PluginDelay == 0 {
			return m, err
		}
		return &plugin{m, p.Computer, w.Plan.Setup.PluginDelay}, err
	}), nil
}

// Apply implements fsm.Machine.
func (m *plugin) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	Sleep(ctx, m.delay+time.Duration(m.on.PluginLag.Load()))
	defer Sleep(ctx, m.delay)
	return m.Machine.Apply(ctx, b, results)
}

// QueryAsync is the method by which a replica knows a plugin.
func (m *plugin) QueryAsync(ctx context.Context, queries []fsm.Query, done func(i int, answer []byte, err error)) {
	for i, q := range queries {
		q.Data = bytes.Clone(q.Data) // the read may fail, and its caller reuse the bytes
		go func() {
			Sleep(ctx, m.delay)
			answer, err := m.Query(ctx, q)
			if !Sleep(ctx, m.delay) {
				answer, err = nil, ctx.Err()
			}
			done(i, answer, err)
		}()
	}
}
