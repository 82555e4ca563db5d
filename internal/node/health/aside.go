package health

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// This file decides when a follower stands aside, and when it comes back. It stops the part of itself that takes
// what its node lacks, while the group grows without it. It comes back when the group's state fits, or when the group
// needs it. It gives up nothing that it has stored, so no decision here, however stale its reports, can lose a command.
//
// For memory, that part is the machine. The replica still stores and votes. For disk it is the log: see aside_log.go.

// asideAfter is how long a follower executes commands in a mild shortage. Meanwhile its node empties its
// caches, and its leader hears who else is short.
const asideAfter = 3 * time.Second

// isSevere reports whether more than a quarter of a reserve is gone. Until then, the node tries to make room.
func isSevere(r service.Room) bool { return r.Free < ownReserve(r)-ownReserve(r)/4 }

// ownReserve leaves out the room for snapshots. Without that a state must not grow, but it may still be loaded.
func ownReserve(r service.Room) int64 { return r.Reserve - r.ForSnapshots }

// MustStandAside reports whether a replica closes its machine. Its node has the given memory, and busyFor is
// the time since the replica's first command in this shortage.
func MustStandAside(own *service.ReplicaStatus, leader *Report, memory service.Room, busyFor time.Duration) bool {
	severe := isSevere(memory)
	if loads(&leader.Status) { // it cannot tell yet whether the state fills all nodes alike
		severe, busyFor = NearlyOut(memory), 0
	}
	switch c, _ := Replica(own, leader); {
	case memory.Left() >= 0, own.Role == engine.RoleLeader.String(), !leader.Leads(), !Executes(&leader.Status) && !loads(&leader.Status):
		return false
	case loads(own): // a state that has merely filled its node would never fit again
		return severe && leader.NoRoom == ""
	case severe && c == service.Behind: // it grows whatever the leader refuses
		return true
	}
	return leader.NoRoom == "" && own.Machine.State != "down" && own.Machine.State != "halted" && (severe || busyFor >= asideAfter)
}

// MustStopLoading reports whether a replica stands aside whoever leads, and also if nobody does: its snapshot
// may be the copy of a state that never fitted. A state that has merely filled its node ends near the
// beginning of the reserve, and goes on loading.
func MustStopLoading(own *service.ReplicaStatus, memory service.Room) bool {
	return loads(own) && NearlyOut(memory)
}

// NearlyOut reports whether more than half of a reserve is gone.
func NearlyOut(r service.Room) bool { return r.Free < ownReserve(r)-ownReserve(r)/2 }

// Executes reports whether a replica has a machine with the group's state.
func Executes(s *service.ReplicaStatus) bool {
	return s.Machine.State == "running" || s.Machine.State == "slow"
}

func loads(s *service.ReplicaStatus) bool {
	return s.Machine.State == "starting" || s.Machine.State == "replaying"
}

// MustComeBack reports whether a replica that stands aside starts its machine even without room, because all
// voters that answer stand aside, and none could execute a delete. That falls to the one that has held the newest state.
func MustComeBack(self engine.NodeID, reports Reports) bool {
	leader, voters := reports.Best(), 0
	var best service.ReplicaStatus
	for _, m := range leader.Membership.Members {
		r, ok := reports[m.ID]
		s := &r.Status
		if !ok || m.Suffrage != engine.Voter || s.Err != "" {
			continue
		}
		if voters++; !s.Machine.Aside || loads(s) {
			return false
		}
		if best.Node == "" || s.Applied > best.Applied {
			best = *s
		}
	}
	return leader.Leads() && voters >= quorum(leader.Membership.Voters()) && best.Node == self
}

// Returns paces the attempts of one replica to come back. Only an attempt shows whether the state fits: a
// machine need not count its size, and other programs may take the memory again.
type Returns struct {
	pause    time.Duration
	at, next time.Time // of the last attempt, and the earliest for the next
	spare    int64     // the memory that the last attempt was expected to leave
}

const returnPauseMin, returnPauseMax = 2 * time.Second, 5 * time.Minute

// Left notes that the replica stands aside. The pause doubles, unless it has been back for a long time.
func (r *Returns) Left(now time.Time) {
	if now.Sub(r.at) > 2*returnPauseMax {
		*r = Returns{}
	}
	r.pause = min(max(2*r.pause, returnPauseMin), returnPauseMax)
	r.next = now.Add(r.pause)
}

// Due reports whether to attempt it with a state of the given size, which is 0 if it is unknown. Much more
// room than at the last attempt ends the pause.
func (r *Returns) Due(now time.Time, memory service.Room, size int64) bool {
	spare := memory.Left() - size
	fits := spare >= memory.Reserve/8 || memory.Size == 0
	return fits && (!now.Before(r.next) || !r.at.IsZero() && spare > r.spare+memory.Reserve/2)
}

// Attempt notes an attempt.
func (r *Returns) Attempt(now time.Time, memory service.Room, size int64) {
	r.at, r.spare = now, memory.Left()-size
}
