//go:build !(linux || darwin || freebsd || windows)

package diskspace

// Of is not available on this system: ok is false.
func Of(string) (free, size uint64, ok bool) { return 0, 0, false }
