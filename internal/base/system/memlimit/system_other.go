//go:build !linux

package memlimit

func ofSystem() []Limit { return nil }

// HeadroomGauge returns a function that finds no limit, because only Linux has control groups.
func HeadroomGauge() func() Headroom { return func() Headroom { return Headroom{} } }

// Anonymous is known only on Linux.
func Anonymous(int) int64 { return 0 }
