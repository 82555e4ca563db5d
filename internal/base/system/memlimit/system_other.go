//go:build !linux

package memlimit

func ofSystem() []Limit { return nil }
