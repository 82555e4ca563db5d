//go:build diarchy_nooldstores

package oldstore

import (
	"fmt"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
)

// With the build tag diarchy_nooldstores, a program does without the log stores boltdb and wal.

func openBolt(path string, _ bool) (logstore.Backend, error) {
	return nil, fmt.Errorf("the log %s needs the store boltdb, which this program lacks: build it without the tag diarchy_nooldstores", path)
}

// BoltBytes returns false, because no log is on raft-boltdb.
func (*Log) BoltBytes() (bytes uint64, isBolt bool) { return 0, false }
