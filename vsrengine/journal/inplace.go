package journal

import (
	"path/filepath"
	"sync"
)

// The journal continues on a full disk because it overwrites files whose space is allocated. A file
// system that copies on write needs new space for that too. btrfs can be told not to copy, but only
// for files that are still empty. Other such file systems cannot.

// overwriting says how a file system overwrites a file.
type overwriting uint8

const (
	inPlace       overwriting = iota // or unknown
	copiesTheFile                    // but new files can be written in place
	copiesAlways
)

// A copyAvoider is an FS that may copy on write.
type copyAvoider interface {
	// avoidCopies makes the files that are created in a directory from now on be overwritten in
	// place, if that is possible.
	avoidCopies(dir string)
	overwrites(name string) overwriting
}

// avoidCopies is called before the first file is created. It leaves out the snapshots, which are never
// overwritten: btrfs neither compresses nor checks a file that it does not copy.
func (c *Config) avoidCopies() {
	if a, ok := c.FS.(copyAvoider); ok {
		a.avoidCopies(c.Dir)
		a.avoidCopies(filepath.Join(c.Dir, logDir))
	}
}

// warnedOfFileSystem keeps a node with many groups from repeating a warning that concerns them all.
var warnedOfFileSystem sync.Once

// warnOfCopies logs a warning if the allocated space will not help on a full disk.
func (c *Config) warnOfCopies() {
	a, ok := c.FS.(copyAvoider)
	if !ok {
		return
	}
	switch a.overwrites(filepath.Join(c.Dir, recordName)) {
	case copiesTheFile:
		c.Logger.Warn("journal: btrfs copies this replica's files on write, so the replica will stop if the disk becomes full; "+
			"\"A full disk\" in docs/troubleshooting.md says how to change that", "dir", c.Dir)
	case copiesAlways:
		warnedOfFileSystem.Do(func() {
			c.Logger.Warn("journal: the file system copies on write, so replicas will stop if the disk becomes full; keep space free", "dir", c.Dir)
		})
	}
}
