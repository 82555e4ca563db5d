package raftengine_test

import (
	"context"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/lab/bench"
	"github.com/diarchy/diarchy/internal/lab/bench/raw"
	"github.com/diarchy/diarchy/raftengine"
)

// onWAL returns the engine with its log in raft-wal.
func onWAL() engine.Driver {
	d := raftengine.Driver()
	fresh := d.New
	d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		c.Options = map[string]string{"log_store": "wal"}
		return fresh(ctx, c)
	}
	return d
}

// BenchmarkTableRaw measures what this engine and a replica.Group add to the cost of
// hashicorp/raft. The reference is hashicorp/raft itself, on raft-wal. It is compared with the
// engine on its journal, the engine on raft-wal, and a replica.Group with the engine on its
// journal. Every write is synced.
func BenchmarkTableRaw(b *testing.B) {
	bench.Table{
		Title: "raftengine against hashicorp/raft used directly", Clients: bench.Clients, Reference: bench.Raw(raw.WAL),
		Rows: []bench.Named{
			bench.EngineRow("raftengine", raftengine.Driver(), "disk"),
			bench.EngineRow("raftengine on wal", onWAL(), "disk"),
			bench.GroupRow("group on raftengine", raftengine.Driver(), "disk"),
		},
	}.Run(b)
}
