//go:build linux || darwin || freebsd

// Package diskspace tells how full a disk is.
package diskspace

import "golang.org/x/sys/unix"

// Of returns how many bytes this process may still write to the disk that dir is on, and the
// size of that disk in bytes. ok is false if the sizes are unknown.
func Of(dir string) (free, size uint64, ok bool) {
	var s unix.Statfs_t
	if unix.Statfs(dir, &s) != nil {
		return 0, 0, false
	}
	return uint64(s.Bavail) * blockBytes(&s), uint64(s.Blocks) * blockBytes(&s), true
}
