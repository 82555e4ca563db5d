package health

import (
	"cmp"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// timerLagMax is for how long a timer may be overdue before that is a problem.
const timerLagMax = time.Minute

// checkTimers goes by the leader, because the timers of a follower are as old as its state.
func (e *examination) checkTimers(leader *Report) {
	if !leader.Leads() {
		return
	}
	m := &leader.Status.Machine
	if m.Timers.Failing > 0 {
		failure := m.Timers.Failure
		for i := range e.Replicas { // a machine that was restarted has only the number
			failure = cmp.Or(failure, e.Replicas[i].Machine.Timers.Failure)
		}
		p := e.add(service.Warning, "timers-fail", "", "timers fail, %d in all, and are tried again at least once an hour: %s",
			m.Timers.Failing, cmp.Or(failure, "the nodes' logs have the exceptions"))
		mention(p, "; '%s' lists them", e.command("select", `"select * from diarchy_timers where failures > 0"`))
	}
	if m.Timers.Lag >= timerLagMax && m.State == "running" { // any other state is a problem already, and the cause of this one
		e.add(service.Warning, "timers-lag", "", "timers lag: the earliest has been overdue for %s", m.Timers.Lag.Round(time.Second))
	}
}
