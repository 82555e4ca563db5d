package replica

import (
	"cmp"
	"strings"

	"github.com/diarchy/diarchy/framework/replica/internal/datadir"
	"github.com/diarchy/diarchy/framework/replica/internal/instance"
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
