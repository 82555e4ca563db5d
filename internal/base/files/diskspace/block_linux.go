package diskspace

import (
	"cmp"

	"golang.org/x/sys/unix"
)

// blockBytes is the unit of the counts of blocks. On Linux, Bsize is only the best size of a write.
func blockBytes(s *unix.Statfs_t) uint64 { return uint64(cmp.Or(s.Frsize, s.Bsize)) }
