package eras

import (
	"context"
	"io"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/prometheus/client_golang/prometheus"
)

// An outsider is the engine of an era in which this replica has no part: the old era on a node that joins, or the new one
// on a node that leaves. It has no log, no files and no network, and never leads.
type outsider struct {
	host   engine.Host
	closed atomic.Bool
}

var errOutside = engine.ErrNotLeader.Because("this replica is no member of the group in its present era")

func startOutsider(_ context.Context, h engine.Host, _ prometheus.Registerer) (engine.Engine, error) {
	return &outsider{host: h}, nil
}

func (o *outsider) Propose(batch []engine.Proposal) {
	outcomes := make([]engine.Outcome, len(batch))
	for i := range batch {
		outcomes[i] = engine.Outcome{Ref: batch[i].Ref, Err: errOutside}
	}
	o.host.Resolve(outcomes)
}

func (o *outsider) ReadIndex(context.Context) (engine.Position, error) { return 0, errOutside }

func (o *outsider) Entries(from engine.Position, _ int) ([]engine.Entry, engine.Position, error) {
	return nil, max(from, 1) - 1, nil
}

func (o *outsider) Snapshot(context.Context, engine.Position, io.WriterTo) error { return errOutside }

func (o *outsider) OpenSnapshot() (engine.Position, io.ReadCloser, error) {
	return 0, nil, engine.ErrNoSnapshot
}

func (o *outsider) Change(context.Context, engine.Change, uint64) error { return errOutside }

func (o *outsider) Transfer(context.Context, engine.NodeID) error { return errOutside }

func (o *outsider) Status() engine.Status {
	if o.closed.Load() {
		return engine.Status{Role: engine.RoleStopped}
	}
	return engine.Status{Role: engine.RoleFollower, First: 1, Warning: engine.WarningNotMember}
}

func (o *outsider) Changed() <-chan struct{} { return nil }

func (o *outsider) Features() engine.Features {
	return engine.Features{FixedMembers: true, NoTransfer: true}
}

func (o *outsider) Close(context.Context) error {
	o.closed.Store(true)
	return nil
}
