package resources

import (
	"fmt"

	"github.com/diarchy/diarchy/framework/service"
)

// A Need is the room that a new replica takes for its group's state.
type Need struct{ Memory, Disk int64 }

// statesOnDisk counts a replica's snapshot, and the two more that health.DiskReserve keeps room for.
const statesOnDisk = 3

// NeedOf estimates the need for a state of so many bytes, which its machine may keep in memory.
func NeedOf(g service.GroupSpec, bytes int64, inMemory bool) (n Need) {
	if inMemory {
		n.Memory = bytes
	}
	if g.Durability != "memory" {
		n.Disk = statesOnDisk * bytes
	}
	return n
}

// Unmet says what a node would be short of with the replica, or returns "". A shortage stops the node's other groups too.
func (n Need) Unmet(info service.NodeInfo) string {
	lacks := func(r service.Room, bytes int64) bool { return r.Size > 0 && bytes > max(0, r.Left()) }
	describe := func(r service.Room, bytes int64) string {
		return fmt.Sprintf("node %s has %.1f MiB of %s to spare, and the replica needs about %.1f MiB",
			info.Name, float64(max(0, r.Left()))/(1<<20), r.Resource, float64(bytes)/(1<<20))
	}
	switch {
	case lacks(info.Memory, n.Memory):
		return describe(info.Memory, n.Memory)
	case lacks(info.Space, n.Disk):
		return describe(info.Space, n.Disk)
	}
	return ""
}

// Exceeds is Unmet for a node that gives up its reserves.
func (n Need) Exceeds(info service.NodeInfo) string {
	info.Memory.Reserve, info.Space.Reserve = 0, 0
	return n.Unmet(info)
}

// OneCopy returns a result of NeedOf without the room for further snapshots.
func (n Need) OneCopy() Need { return Need{n.Memory, n.Disk / statesOnDisk} }

// Plus returns the need of two replicas.
func (n Need) Plus(other Need) Need { return Need{n.Memory + other.Memory, n.Disk + other.Disk} }

// TakenFrom returns a node's report as it will be with the replica.
func (n Need) TakenFrom(info service.NodeInfo) service.NodeInfo {
	info.Memory.Free -= n.Memory
	info.Space.Free -= n.Disk
	return info
}
