package etcdraft

import (
	"math/rand/v2"
	"testing"

	"github.com/diarchy/diarchy/clustersim"
)

// TestSimulated runs whole clusters with this engine, on computers and networks that fail.
// CLUSTERSIM=time=5m makes more than the first few runs.
func TestSimulated(t *testing.T) {
	clustersim.Test(t, clustersim.Engine{
		Name: "etcdraft", Driver: Driver(), Options: smallOptions,
		Without: []string{"lasting slow link"}, // a leader keeps no log for a follower behind one
	})
}

// smallOptions make new files and followers that need a snapshot common.
func smallOptions(r *rand.Rand) map[string]string {
	oneOf := func(values ...string) string { return values[r.IntN(len(values))] }
	return map[string]string{"trailing_logs": oneOf("0", "10", "10000"), "segment_bytes": oneOf("500", "20000", "1000000")}
}
