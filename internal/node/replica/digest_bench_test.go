package replica_test

import (
	"testing"

	"github.com/diarchy/diarchy/internal/lab/bench"
	"github.com/diarchy/diarchy/vsrengine"
)

// hashing is a group that switches its digests on or off before each round.
type hashing struct {
	*bench.Group
	on bool
}

func (h hashing) Rest() error {
	for _, r := range h.Replicas() {
		r.Blind(!h.on)
	}
	return h.Group.Rest()
}

// BenchmarkTableDigests measures the cost of hashing every command with its result, on
// the fastest configuration. The same group runs with and without digests in turn.
func BenchmarkTableDigests(b *testing.B) {
	g := bench.StartGroupOn(b, bench.EnginesConfig{Driver: vsrengine.Driver(), Durability: "memory"}, bench.MapMachine)
	bench.Table{
		Title:     "The digests of commands and results (vsr, in memory)",
		Reference: bench.Named{Name: "without digests", Target: hashing{g, false}},
		Rows:      []bench.Named{{Name: "with digests", Target: hashing{g, true}}},
		Clients:   []int{64, 512},
	}.Run(b)
}
