package world

import (
	"slices"
	"sync"

	"github.com/diarchy/diarchy/framework/service"
)

// UseUpMemory makes the computer's node short of memory until the result is called.
func (c *Computer) UseUpMemory() (release func()) {
	c.hogs.Add(1)
	return sync.OnceFunc(func() { c.hogs.Add(-1) })
}

// WasShort reports whether any node has had a reason to be short of memory or disk.
func (w *World) WasShort() bool {
	return slices.ContainsFunc(w.Computers, func(c *Computer) bool { return c.WasShort.Load() })
}

// largeStateBytes lets one large state fit, and a second reach into the reserve.
const largeStateBytes = 2600 << 20

// memory is what the node measures. Of all that it does, only large states change that.
func (c *Computer) memory() service.Room {
	r := service.Room{Limit: "the computer's memory", Size: 8 << 30, Free: 7 << 30, Reserve: 2 << 30}
	switch {
	case c.BlindToMemory.Load():
	case c.hogs.Load() > 0:
		r.Free = 1 << 30
	default:
		r.Free -= int64(c.w.Ledger.LargeStates(c.Name)) * largeStateBytes
	}
	return r
}
