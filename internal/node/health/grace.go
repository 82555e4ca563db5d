package health

import (
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// A group's replicas do not all start, or change their engine, in the same instant. For a short grace period the
// stragglers get a note instead of a warning. Their conditions stay as they are, so nothing counts on their votes.

// switchGrace counts from the beginning of an engine switch.
const switchGrace = 10 * time.Second

// excuseStragglers adds a note for each replica in its grace period.
func (e *examination) excuseStragglers(reports Reports, leader *Report) {
	if !leader.Leads() {
		return
	}
	isSwitching := 0 < leader.SwitchFor && leader.SwitchFor < switchGrace
	for i := range e.Replicas {
		switch r := &e.Replicas[i]; {
		case r.Warning != "":
		case isSwitching && awaitsSeal(r, leader):
			e.noteSwitching(r.Name, "replica "+r.Name+" has not left the old one yet")
			e.excused = append(e.excused, r.Node)
		case reports[r.Node].New && isStartingUp(r, leader.Followers[r.Node]):
			e.add(service.Note, Forming, r.Name, "the group is new: replica %s is still starting", r.Name)
			e.excused = append(e.excused, r.Node)
		}
	}
}

// isStartingUp reports whether a replica has neither worked nor failed yet.
func isStartingUp(r *service.ReplicaStatus, f Follower) bool {
	switch r.Condition {
	case service.Starting:
		return r.Number == 0
	case service.Behind, service.CutOff:
		return f.New && (r.Machine.State == "running" || isFirstLoad(r))
	case service.MachineDown:
		return isFirstLoad(r)
	}
	return false
}

func isFirstLoad(r *service.ReplicaStatus) bool {
	m := &r.Machine
	return loads(r) && m.Err == "" && m.Restarts == 0 && !m.Aside
}

// awaitsSeal reports whether a replica is behind only because it has not heard that the old engine's log has ended.
func awaitsSeal(r *service.ReplicaStatus, leader *Report) bool {
	return r.Condition == service.Behind && r.CatchUp <= CatchUpMax && r.Machine.State == "running" && r.Era.Number+1 == leader.Status.Era.Number
}

// lacksOnlyStragglers reports whether some voters do not work, and all of those are excused.
func (e *examination) lacksOnlyStragglers() bool {
	voters := 0
	for _, id := range e.excused {
		if isVoter(Of(e.GroupStatus, id)) {
			voters++
		}
	}
	return voters > 0 && e.Health.Working+voters == e.Health.Voters
}
