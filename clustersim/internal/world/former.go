package world

import (
	"slices"
	"strings"
)

// MoveDisks gives computers that run nothing empty disks. It returns new computers with their names and old
// disks, at other addresses. Those know each other and all of World.Computers, but are not in that list.
func (w *World) MoveDisks(of []*Computer) (former []*Computer) {
	for _, c := range of {
		f := &Computer{w: w, Name: c.Name, Host: strings.Replace(c.Host, "10.0.0.", "10.0.1.", 1), zone: c.zone, Clock: &Clock{}}
		f.Disk = newDisk(w, "former "+c.Name)
		f.Disk.fs, f.Disk.harmed = c.Disk.FS().Crash(f.Disk.rng), !c.Disk.Intact()
		c.Disk.Wipe()
		former = append(former, f)
	}
	for _, f := range former {
		f.joins = slices.Concat(former, w.Computers)
	}
	return former
}
