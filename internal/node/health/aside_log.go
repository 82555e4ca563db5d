package health

import (
	"math"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A follower that stands aside for lack of disk lets its log grow no further. To its engine the disk is full,
// but the reserve is still there. The way back needs it: the log leads through states that did not fit, so the
// replica takes its leader's snapshot, and then drops its log.

// WarningLogAside is the warning of such a replica.
const WarningLogAside = engine.WarningDiskFull + " but for its reserve, so this replica stands aside: it stores nothing, " +
	"and comes back by itself when the disk has room for a snapshot of the group's state"

// NeedsPermit reports whether a follower's log of the given size may take more of a disk only with a permit. A log
// that is small beside the free space needs none, so one group that fills a disk costs the others no replica.
func NeedsPermit(disk service.Room, size, more int64) bool {
	after := disk
	after.Free -= more
	return disk.Left() < 0 && isSevere(after) && size+more > disk.Free/8
}

// MayGrow reports whether such a log may grow, with the given result of Permits.Next. That of a leader always may,
// and so may that of a voter that every majority includes: their group refuses commands instead.
func MayGrow(self engine.NodeID, s *engine.Status, permit engine.Position) bool {
	voters := s.Membership.Voters()
	return s.Last < permit || s.Role == engine.RoleLeader || votesIn(s.Membership, self) && quorum(voters) == voters
}

func votesIn(members engine.Membership, id engine.NodeID) bool {
	m, ok := members.Find(id)
	return ok && m.Suffrage == engine.Voter
}

// Unlimited is the permit for any length of the log.
const Unlimited = engine.Position(math.MaxUint64)

// Permits decides how far one follower's log may go into the reserve of its disk. The zero value is ready for use.
type Permits struct {
	missedSince time.Time // since when the group has lacked a quorum without the replica; zero if it has one
	needed      bool      // that has lasted, and the voters with room have been no quorum since
}

// Next returns the position up to which the log may grow, or 0. It takes the answers of the group's members.
func (p *Permits) Next(now time.Time, self engine.NodeID, group engine.UUID, answers Survey, disk service.Room) engine.Position {
	reports := answers.On(group)
	own, leader := reports[self], reports.Best()
	others := countOthers(self, reports, answers)
	need := quorum(leader.Membership.Voters())
	// A replica that is cut off would use its permit only when the network is back, and the group needs it no more.
	helps := votesIn(leader.Membership, self) && others.answer+1 >= need
	if !helps || leader.Leads() && others.store >= need {
		p.missedSince = time.Time{}
	} else if p.missedSince.IsZero() {
		p.missedSince = now
	}
	// One answer that is late, or an election, must not cost the reserve.
	p.needed = !p.missedSince.IsZero() && now.Sub(p.missedSince) >= asideAfter || p.needed && helps && others.haveRoom < need

	_, behind := timeToCatchUp(&own.Status, &leader)
	switch first := leader.Status.First; {
	case p.needed, leader.NoRoom != "" && !behind: // only deletes come, and the reserve is for them
		return Unlimited
	case leader.SnapshotBytes > 0 && leader.SnapshotBytes <= RoomForSnapshot(disk.Free) && NeedsSnapshot(own.Status.Last, first):
		return first - 1
	}
	return 0
}

// SnapshotFits reports whether it is worth sending a snapshot to a disk. One that does not fit would only fill the disk,
// however much the group needs the replica. It allows more than RoomForSnapshot, so that a snapshot which was taken
// for that disk still fits a moment later.
func SnapshotFits(disk service.Room, bytes int64) bool {
	return disk.Size == 0 || bytes <= disk.Free-min(disk.Free/64, 2<<20)
}

// NeedsSnapshot reports whether a follower whose log ends at "last" cannot go on with a log that begins at "first".
func NeedsSnapshot(last, first engine.Position) bool { return last+1 < first }

// otherVoters counts a group's voters but one. Each field counts a part of those of the field before.
type otherVoters struct{ answer, store, haveRoom int }

func countOthers(self engine.NodeID, reports Reports, answers Survey) (n otherVoters) {
	leader := reports.Best()
	for _, m := range leader.Membership.Members {
		r, ok := reports[m.ID]
		if !ok || m.ID == self || m.Suffrage != engine.Voter || r.Status.Err != "" {
			continue
		}
		n.answer++
		if c, _ := Replica(&r.Status, &leader); !Stores(c) && c != service.Behind {
			continue
		}
		n.store++
		n.haveRoom++
		for _, short := range answers[m.ID].Info.Short {
			if short.Resource == service.Disk {
				n.haveRoom--
			}
		}
	}
	return n
}
