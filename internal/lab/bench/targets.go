package bench

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/lab/bench/limit"
	"github.com/diarchy/diarchy/internal/lab/bench/raw"
)

// Clients are the usual numbers of clients in the tables.
var Clients = []int{1, 64, 512, 2048}

// Limit is the program of package limit, which replicates with as little work as possible. The
// program's data is on "disk" or in "memory".
func Limit(durability string, replicas int, wait limit.Wait) Named {
	name := "limit, " + durability + []string{"", ", eager", ", patient"}[wait]
	return limitRow(name, durability, limit.Config{Replicas: replicas, Wait: wait})
}

// WorkingLimit is like a patient Limit, but its three replicas also do the given work. Each value of
// limit.Work includes the values before it; the row is named after the given value only.
func WorkingLimit(durability string, work limit.Work) Named {
	name := "limit, " + durability + []string{"", ", machines", ", checksums", ", answers", ", all work"}[work]
	return limitRow(name, durability, limit.Config{Replicas: replicas, Wait: limit.Patient, Work: work})
}

// DirectLimit is like Limit on disk, but its files bypass the page cache.
func DirectLimit() Named {
	return limitRow("limit, disk, direct", "disk", limit.Config{Replicas: replicas, Direct: true})
}

func limitRow(name, durability string, c limit.Config) Named {
	return Named{Name: name, Start: func(b *testing.B) Target {
		if durability != "memory" {
			c.Dir = b.TempDir()
		}
		cluster, err := limit.Start(c)
		if err != nil {
			b.Fatal(err)
		}
		endWith(b, cluster.Close)
		return cluster
	}}
}

// Raw is three replicas that use hashicorp/raft directly.
func Raw(store raw.Store) Named {
	return Named{Name: "hashicorp/raft, " + string(store), Start: func(b *testing.B) Target {
		c, err := raw.Start(b.TempDir(), store)
		if err != nil {
			b.Fatal(err)
		}
		endWith(b, c.Close)
		return c
	}}
}

// EngineRow returns a target that consists of an engine's replicas, without the framework.
func EngineRow(name string, driver engine.Driver, durability string) Named {
	return HostRow(name, driver, durability, KeepCommands)
}

// HostRow is like EngineRow, but the engine's hosts do the given work.
func HostRow(name string, driver engine.Driver, durability string, work HostWork) Named {
	return Named{Name: name, Start: func(b *testing.B) Target {
		return StartEngines(b, EnginesConfig{Driver: driver, Durability: durability, Work: work})
	}}
}

// GroupRow returns a target that is a whole group. Its replicas run MapMachine, and its commands have
// no session.
func GroupRow(name string, driver engine.Driver, durability string) Named {
	return Named{Name: name, Start: func(b *testing.B) Target {
		return StartGroupOn(b, EnginesConfig{Driver: driver, Durability: durability}, MapMachine)
	}}
}

func endWith(b *testing.B, end func() error) {
	b.Cleanup(func() {
		if err := end(); err != nil {
			b.Error(err)
		}
	})
}
