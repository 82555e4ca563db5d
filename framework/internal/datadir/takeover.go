package datadir

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/failovervote"
	"github.com/diarchy/diarchy/storage"
)

const takeOverFile = "takeover.json"

// ReadTakeOver implements failovervote.Store.
func (d *Dir) ReadTakeOver() (r failovervote.Record, err error) {
	if err = storage.ReadJSON(d.fs, d.join(takeOverFile), &r); errors.Is(err, fs.ErrNotExist) {
		return failovervote.Record{}, nil
	}
	return r, err
}

// WriteTakeOver implements failovervote.Store.
func (d *Dir) WriteTakeOver(r failovervote.Record) error {
	return writeJSON(d, d.join(takeOverFile), r)
}

// RecoverClosed is Recover for the node that has the directory. The replica must be closed, and nothing else may change
// its record meanwhile. The result is the record after an incarnation has ended here, by this call or an earlier one.
func (d *Dir) RecoverClosed(ctx context.Context, id engine.UUID, incarnation uint32, survivors []engine.NodeID,
	engines map[string]engine.Driver, now func() time.Time) (*Record, error) {
	if d.Volatile {
		return nil, errors.New("a node without a data directory has nothing to recover from")
	}
	if d.isSwitching(id) { // an earlier call has failed at its last step
		if err := d.renameDurably(d.draftPath(id), d.GroupPath(id)); err != nil {
			return nil, err
		}
	}
	record, err := d.RereadGroup(id)
	if err != nil || record.Group.Incarnation != incarnation {
		return record, err
	}
	c := RecoverConfig{AcceptLoss: true, Engines: engines, Logger: d.log, Now: now}
	r := &recovery{c: c.withDefaults(), dir: d, record: *record, source: d.GroupPath(id), peers: survivors}
	r.name = func(id engine.NodeID) string { return string(id) }
	if r.node, err = d.loadNodeRecord(); err != nil {
		return nil, err
	}
	if err := r.checkEngine(record.Group.Engine); err != nil {
		return nil, err
	}
	if err := r.replace(ctx); err != nil {
		return nil, err
	}
	return d.RereadGroup(id)
}
