package health

import (
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// moveAdvances returns service.GroupHealth.MoveAdvances. It covers the steps whose duration depends on the size of the state.
func moveAdvances(m *catalogue.Move, gs *service.GroupStatus, leader *Report) bool {
	if m == nil || m.To == "" || m.Back || !leader.Leads() {
		return false
	}
	fresh := Of(gs, m.To)
	switch fresh.Condition {
	case service.Unreachable, service.Stopped, service.DiskHangs, service.DiskFull, service.CutOff:
		return false
	}
	if _, isMember := leader.Membership.Find(m.To); !isMember {
		return fresh.Reachable // the leader may be taking a snapshot for it
	}
	isStarting := fresh.Machine.State == "starting" || fresh.Machine.State == "replaying"
	if isStarting && fresh.Machine.Err != "" { // it is loading a snapshot, which its leader cannot see
		return true
	}
	// An engine may warn that it is no member, until its log has reached the entry that has added it.
	isCatchingUp := isStarting || fresh.Condition == service.Behind || fresh.Condition == service.Impaired && fresh.Lag != 0
	return isCatchingUp && leader.Stuck[m.To] == ""
}
