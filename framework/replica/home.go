package replica

import (
	"cmp"
	"path/filepath"
	"strings"

	"github.com/diarchy/diarchy/framework/replica/internal/instance"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// home is the directory of a replica. Besides the engine's directory it has the staged payloads, the
// machines' directories, and the records of a halt, of a quarantine, of a copied state, and of the builds that have run the log.
type home struct {
	fs  storage.FS
	dir string
}

// newHome returns the directory that the configuration names, or one in memory if it names none.
func newHome(c *GroupConfig) home {
	if c.Dir == "" {
		return home{memfs.New(), "."}
	}
	return home{cmp.Or(c.FS, storage.OS), c.Dir}
}

func (h home) path(name string) string { return filepath.Join(h.dir, name) }

// outside returns a path for a machine or a person, who can reach only the real file system. It
// returns "" if the replica is on another one.
func (h home) outside(path string) string {
	if h.fs != storage.OS {
		return ""
	}
	return path
}

// stagedDir is the directory of package staging, within the home.
const stagedDir = "staged"

// RemoveMachineData removes the machines' own data from a replica's directory. The
// machines restore the data from snapshot and log.
//
// Deprecated: a recovery keeps this data, and uses IsMachineData to leave it out of the new replica.
func RemoveMachineData(replica string) error {
	return instance.NewDirs(storage.OS, replica).RemoveAll(instance.MachinePrefix)
}

// IsMachineData reports whether a name in a replica's directory is that of a machine's own data.
func IsMachineData(name string) bool {
	return strings.HasPrefix(name, instance.MachinePrefix) || strings.HasPrefix(name, instance.TrialPrefix) || strings.HasPrefix(name, replacedDirPrefix)
}
