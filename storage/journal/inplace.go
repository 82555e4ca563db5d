package journal

import (
	"path/filepath"
	"sync"

	"github.com/diarchy/diarchy/storage/internal/optional"
)

// The journal continues on a full disk because it overwrites files whose space is allocated. A file
// system that copies on write needs new space for that too. btrfs can be told not to copy, but only
// for files that are still empty. Other such file systems cannot.

// avoidCopies is called before the first file is created. It leaves out the snapshots, which are never
// overwritten: btrfs neither compresses nor checks a file that it does not copy.
func (c *Config) avoidCopies() {
	if a, ok := c.FS.(optional.CopyAvoider); ok {
		a.AvoidCopies(c.Dir)
		a.AvoidCopies(filepath.Join(c.Dir, logDir))
	}
}

// warnedOfFileSystem keeps a node with many groups from repeating a warning that concerns them all.
var warnedOfFileSystem sync.Once

// warnOfCopies logs a warning if the allocated space will not help on a full disk.
func (c *Config) warnOfCopies() {
	a, ok := c.FS.(optional.CopyAvoider)
	if !ok {
		return
	}
	switch a.Overwrites(filepath.Join(c.Dir, recordName)) {
	case optional.CopiesTheFile:
		c.Logger.Warn("journal: btrfs copies this replica's files on write, so the replica will stop if the disk becomes full; "+
			"docs/runbooks/disk-full.md says how to change that", "dir", c.Dir)
	case optional.CopiesAlways:
		warnedOfFileSystem.Do(func() {
			c.Logger.Warn("journal: the file system copies on write, so replicas will stop if the disk becomes full; keep space free", "dir", c.Dir)
		})
	}
}
