//go:build !linux

package agent

// keepPrivate does nothing: only Linux can hide a process from others of the same user.
func keepPrivate() error { return nil }
