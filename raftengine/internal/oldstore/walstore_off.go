//go:build diarchy_nowal

package oldstore

import (
	"fmt"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft-wal/metrics"
)

// With the build tag diarchy_nowal, a program does without the log store wal. It then does not
// link the five modules that only this store needs, among them etcd.

func openWAL(path string, _ WALConfig) (logstore.Backend, error) {
	return nil, fmt.Errorf("the log %s needs the store wal, which this program lacks: build it without the tag diarchy_nowal", path)
}

// NewWALCounters returns a collector without counters.
func NewWALCounters() *metrics.AtomicCollector {
	return metrics.NewAtomicCollector(metrics.Definitions{})
}
