package health

import (
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// Files are the sizes of one replica's files.
type Files struct{ Log, Snapshots, LargestSnapshot int64 }

// DiskReserve returns how much of a disk must stay free, so that its replicas can still delete and
// get rid of their old files.
//
// Logs grow by whole files, which are as large as the log so far, up to 64 MiB. That part of the
// reserve also covers the growth of a state since its snapshot, and leaves most of a small disk to
// the data. A replica keeps two snapshots and drops the older one only after it has written a third.
// In a shortage, replicas do that one after the other.
func DiskReserve(size int64, replicas []Files) int64 {
	logs, snapshot := int64(32<<20), int64(0)
	for _, f := range replicas {
		logs, snapshot = logs+2*f.Log, max(snapshot, 3*f.LargestSnapshot-f.Snapshots)
	}
	return min(logs, 256<<20, size/4) + snapshot
}

// Blocking returns the shortage because of which a leader refuses commands, or nil. The given
// function reports whether a member is the leader or has answered it lately.
//
// A replica must execute whatever is committed, so any member that is short of memory counts: it
// would die with all groups of its node. A replica whose disk fills only stops storing, so disks
// count when the voters with room are no majority.
func Blocking(shortages []service.Shortage, m engine.Membership, answers func(engine.NodeID) bool) *service.Shortage {
	var disk *service.Shortage
	withRoom := 0
	for _, member := range m.Members {
		if !answers(member.ID) {
			continue
		}
		find := func(r service.Resource) int {
			return slices.IndexFunc(shortages, func(s service.Shortage) bool { return s.Node == member.ID && s.Resource == r })
		}
		if i := find(service.Memory); i >= 0 {
			return &shortages[i]
		}
		switch i := find(service.Disk); {
		case member.Suffrage != engine.Voter:
		case i >= 0:
			disk = &shortages[i]
		default:
			withRoom++
		}
	}
	if withRoom >= quorum(m.Voters()) {
		return nil
	}
	return disk
}

// DescribeShortage says what a node lacks, and what the operator can do.
func DescribeShortage(node string, r service.Room) string {
	mib := func(bytes int64) string { return fmt.Sprintf("%.1f MiB", float64(max(0, bytes))/(1<<20)) }
	return fmt.Sprintf("node %s is short of %s: %s of %s are free, and it needs %s in reserve; delete data, or increase %s",
		node, r.Resource, mib(r.Free), mib(r.Size), mib(r.Reserve), r.Limit)
}
