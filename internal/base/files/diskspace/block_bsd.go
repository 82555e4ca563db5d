//go:build darwin || freebsd

package diskspace

import "golang.org/x/sys/unix"

// blockBytes is the unit of the counts of blocks.
func blockBytes(s *unix.Statfs_t) uint64 { return uint64(s.Bsize) }
