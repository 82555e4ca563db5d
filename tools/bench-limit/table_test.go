// Package benchlimit compares engines with a program that replicates with as little work as
// possible (internal/lab/bench/limit), and with other libraries. It is a module of its own, because
// dragonboat needs many modules.
package benchlimit

import (
	"testing"

	"github.com/diarchy/diarchy/internal/lab/bench"
	"github.com/diarchy/diarchy/internal/lab/bench/limit"
	"github.com/diarchy/diarchy/internal/lab/bench/raw"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// BenchmarkTableDisk compares everything with its data on disk. In the rows named "group on …",
// the commands have no session.
func BenchmarkTableDisk(b *testing.B) {
	bench.Table{
		Title: "On disk", Clients: bench.Clients, OwnProcess: true, Reference: bench.Limit("disk", 3, limit.Once),
		Rows: []bench.Named{
			control("disk"),
			bench.Limit("disk", 3, limit.Eager),
			bench.Limit("disk", 3, limit.Patient),
			bench.DirectLimit(),
			bench.WorkingLimit("disk", limit.Kept),
			bench.Raw(raw.Bolt),
			bench.Raw(raw.WAL),
			{Name: "dragonboat", Start: startDragonboat},
			bench.EngineRow("raftengine", raftengine.Driver(), "disk"),
			bench.EngineRow("vsrengine", vsrengine.Driver(), "disk"),
			bench.GroupRow("group on raftengine", raftengine.Driver(), "disk"),
			bench.GroupRow("group on vsrengine", vsrengine.Driver(), "disk"),
		},
	}.Run(b)
}

// BenchmarkTableMemory is the same comparison with all logs in memory. Such a log is
// lost if a majority stops.
func BenchmarkTableMemory(b *testing.B) {
	bench.Table{
		Title: "In memory", Clients: bench.Clients, OwnProcess: true, Reference: bench.Limit("memory", 3, limit.Once),
		Rows: []bench.Named{
			control("memory"),
			bench.Limit("memory", 3, limit.Eager),
			bench.Limit("memory", 3, limit.Patient),
			bench.WorkingLimit("memory", limit.Kept),
			{Name: "VSR core without its engine", Start: startBare},
			bench.Raw(raw.Memory),
			bench.EngineRow("vsrengine", vsrengine.Driver(), "memory"),
			bench.GroupRow("group on vsrengine", vsrengine.Driver(), "memory"),
		},
	}.Run(b)
}

// BenchmarkTableGroup compares a group with its engine alone. The rows in between add, step by step, the
// work that every group must do.
func BenchmarkTableGroup(b *testing.B) {
	host := func(name string, work bench.HostWork) bench.Named {
		return bench.HostRow(name, vsrengine.Driver(), "disk", work)
	}
	bench.Table{
		Title: "A group against its engine, on disk", Clients: bench.Clients, OwnProcess: true, Reference: host("engine alone", bench.KeepCommands),
		Rows: []bench.Named{
			host("machines copy", bench.CopyCommands),
			host("digests", bench.HashCommands),
			host("headers", bench.StampCommands),
			host("own goroutine", bench.UseOwnGoroutine),
			host("receipts", bench.ReturnReceipts),
			bench.GroupRow("whole group", vsrengine.Driver(), "disk"),
		},
	}.Run(b)
}

// control is the reference again, as a row. Its ratio shows the error of the method.
func control(durability string) bench.Named {
	n := bench.Limit(durability, 3, limit.Once)
	n.Name += ", again"
	return n
}

func startDragonboat(b *testing.B) bench.Target {
	b.Helper()
	c, err := startCluster(b.TempDir())
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = c.Close() })
	return c
}
