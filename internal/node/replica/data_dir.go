package replica

import (
	"cmp"
	"context"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/replica/internal/datadir"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// dataDirOf returns the directory that the configuration names, or one in memory if it names none.
func dataDirOf(c *GroupConfig) datadir.Dir {
	if c.Dir == "" {
		return datadir.Dir{FS: memfs.New(), Root: "."}
	}
	return datadir.Dir{FS: cmp.Or(c.FS, storage.OS), Root: c.Dir}
}

// stagedDir is the directory of package staging, within the data directory.
const stagedDir = "staged"

// IsMachineData reports whether a name in a replica's directory is that of a machine's own data.
func IsMachineData(name string) bool {
	return strings.HasPrefix(name, instance.MachinePrefix) || strings.HasPrefix(name, instance.TrialPrefix) || strings.HasPrefix(name, replacedDirPrefix)
}

// files lets a node notice that the files of a running replica are gone, and act on it. It is safe for concurrent use.
type files struct{ consensus *consensus }

// Files returns the replica's.
func (g *Group) Files() files { return files{g.consensus} }

// Committed changes when the replica's log grows. It is cheaper than a status.
func (f files) Committed() engine.Position { return f.consensus.queue.Committed() }

// Check is engine.FileChecker.CheckFiles.
func (f files) Check() error { return f.consensus.checkFiles() }

// Abandon closes the engine, and leaves the state machine running for stale reads and BackupHere. The group must still be closed.
func (f files) Abandon(ctx context.Context) {
	_ = f.consensus.close(ctx) // it may fail to write to the files
}
