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

// memory is what the node measures. Nothing that it does changes that.
func (c *Computer) memory() service.Room {
	r := service.Room{Limit: "the computer's memory", Size: 8 << 30, Free: 7 << 30, Reserve: 2 << 30}
	if c.hogs.Load() > 0 && !c.BlindToMemory.Load() {
		r.Free = 1 << 30
	}
	return r
}
