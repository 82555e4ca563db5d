package health

import (
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/bytesize"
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

// RoomForSnapshot returns the size of the largest snapshot that a disk with so many free bytes should get.
// The logs need a little meanwhile.
func RoomForSnapshot(free int64) int64 { return free - min(free/8, 16<<20) }

// Blocking returns the shortage because of which a leader refuses commands, or nil. The given
// function reports whether a member is the leader or has answered it lately.
//
// A group grows while the voters with room are a majority. The others stand aside (aside.go). A member that
// lacks memory and cannot do that would die with all groups of its node, so it blocks by itself.
func Blocking(shortages []service.Shortage, m engine.Membership, answers func(engine.NodeID) bool) *service.Shortage {
	var first *service.Shortage
	for i, s := range shortages {
		switch member, ok := m.Find(s.Node); {
		case !ok || !answers(s.Node):
		case s.Resource == service.Memory && !s.StandsAside:
			return &shortages[i]
		case first == nil && member.Suffrage == engine.Voter:
			first = &shortages[i]
		}
	}
	withRoom := 0
	for _, member := range m.Members {
		if member.Suffrage == engine.Voter && answers(member.ID) && !slices.ContainsFunc(shortages, func(s service.Shortage) bool { return s.Node == member.ID }) {
			withRoom++
		}
	}
	if withRoom >= quorum(m.Voters()) {
		return nil
	}
	return first
}

// DescribeShortage says what a node lacks, and what the operator can do. A Room without a size stands for a
// node that is not short, but only because its replica stands aside.
func DescribeShortage(node string, r service.Room) string {
	if r.Size == 0 {
		return fmt.Sprintf("node %s is short of %s for the group's state, so its replica stands aside; delete data, or give the node more", node, r.Resource)
	}
	var including string
	if r.ForSnapshots > 0 {
		including = fmt.Sprintf(", including %s for a plugin's snapshot", bytesize.Format(r.ForSnapshots))
	}
	return fmt.Sprintf("node %s is short of %s: %s of %s are free, and it needs %s in reserve%s; delete data, or increase %s",
		node, r.Resource, bytesize.Format(r.Free), bytesize.Format(r.Size), bytesize.Format(r.Reserve), including, r.Limit)
}
