//go:build diarchy_nowal || diarchy_nooldstores

package oldstore

import (
	"fmt"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
)

// With these build tags, a program does without the log store wal. It then does not
// link the modules that only this store needs, among them etcd.

func openWAL(path string, _ WALConfig) (logstore.Backend, error) {
	return nil, fmt.Errorf("the log %s needs the store wal, which this program lacks: "+
		"build it without the tag diarchy_nowal, and without diarchy_nooldstores", path)
}

// NewWALCounters returns a collector without counters.
func NewWALCounters() Counters { return noCounters{} }

type noCounters struct{}

func (noCounters) IncrementCounter(string, uint64) {}
func (noCounters) SetGauge(string, uint64)         {}
func (noCounters) Values() map[string]uint64       { return nil }
