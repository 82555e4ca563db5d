package supervisor

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// RunningMachine returns the machine of this node's replica; "" if that is unknown.
func (r *Replica) RunningMachine() string {
	if g := r.Live(); g != nil {
		return g.Status().Machine.Machine
	}
	return ""
}

// Failure returns why the replica does not run; nil while it runs or has not been started
// yet.
func (r *Replica) Failure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.group != nil {
		return cmp.Or(r.FilesGone(), r.group.EngineStatus().Err)
	}
	return r.err
}

// Report never blocks.
func (r *Replica) Report() (rep health.Report) {
	r.mu.Lock()
	g := r.group
	r.mu.Unlock()
	if g != nil {
		rep = r.reportOf(g)
		rep.NoReload = g.WhyNoReload(&rep.Status, r.cfg.Room.Disk())
	} else {
		rep = r.reportDown()
	}
	rep.New = time.Now().Before(r.newUntil)
	if rep.Leads() && !rep.Status.Usage.Counted && !r.Info().System {
		rep.FileBytes = r.cfg.Room.FileBytes(r.GroupID)
	}
	return rep
}

func (r *Replica) reportOf(g *replica.Group) health.Report {
	r.mu.Lock()
	tries, group, halted := r.tries, r.record.Group.Name, r.isStopping()
	r.mu.Unlock()
	rep, es := g.Report(), g.EngineStatus()
	if r.logGate.closed.Load() && health.IsFull(&rep.Status) || rep.Status.Warning == engine.WarningNoRoomForSnapshot {
		rep.Status.Warning = health.WarningLogAside
	}
	if node := r.RecoveryWitness(); node != "" {
		rep.Status.Impaired, rep.Status.Warning = true, leftBehindText(r.cfg.Views.Get().NodeName(node))
	}
	if halted && es.Err == nil {
		rep.Status.Impaired, rep.Status.Warning = true, "it is being stopped"
	}
	rep.Status.Latency, rep.Stuck = g.Latency(), r.StuckFollowers()
	rep.Status.Name, rep.Status.Era, rep.SwitchFor = r.cfg.Name, r.switcher.Status(g), r.switcher.SwitchFor()
	if es.Err != nil {
		rep.Status.Err = failureText(group, es.Err)
	}
	if r.CanReopen(&es) {
		rep.Status.Retry = &service.Retry{Tries: tries}
	}
	if err := r.FilesGone(); err != nil {
		rep.Status.Err, rep.Status.Retry = err.Error(), nil
		rep.Status.Leader = "" // an operator restarts the node, and so discards its state, once the group has a leader
	}
	return rep
}

// reportDown is the report while no group is open. It repeats parts of the group's last
// status, which still describe the data on disk.
func (r *Replica) reportDown() health.Report {
	r.mu.Lock()
	defer r.mu.Unlock()
	rep := health.Report{Incarnation: r.record.Group.Incarnation, Membership: r.lastReport.Membership}
	s := &rep.Status
	*s = r.lastReport.Status
	s.Node, s.Name, s.Reachable, s.Role, s.Leader = r.cfg.ID, r.cfg.Name, true, engine.RoleStopped.String(), ""
	s.Lag, s.LagAge, s.SnapshotProgress, s.Warning, s.Clock = -1, 0, -1, "", time.Time{}
	if s.Suffrage == "" {
		s.Suffrage = "none"
	}
	s.Impaired, s.Disk, s.Capture = false, service.DiskStatus{}, service.CaptureStatus{}
	s.AwaitsRepair = errors.Is(r.err, engine.ErrAwaitsRepair)
	s.Err, s.Retry, s.Machine = "", nil, service.MachineStatus{State: "starting"}
	if r.err == nil {
		return rep
	}
	s.Machine.State, s.Err = "stopped", failureText(r.record.Group.Name, r.err)
	if !r.noRetry && !needsOperator(r.err) {
		s.Retry = &service.Retry{Tries: r.tries, In: max(0, time.Until(r.nextTry)), InVain: engine.IsBeyondRepair(r.err)}
	}
	return rep
}

// KnownReports returns this replica's report, and the latest that the node has polled of the other members.
func (r *Replica) KnownReports() health.Reports {
	own := r.Report()
	reports := health.Reports{r.cfg.ID: own}
	for _, m := range own.Membership.Members {
		if s, ok := r.cfg.Others.Heard.Replica(r.GroupID, m.ID); ok {
			reports[m.ID] = health.Report{Status: s}
		}
	}
	return reports
}

// RecoveryWitness returns a node that knows of a recovery without this replica, or "".
func (r *Replica) RecoveryWitness() engine.NodeID {
	return r.cfg.RollCall.Witness(r.GroupID, r.Info().Incarnation)
}

func leftBehindText(witness string) string {
	return fmt.Sprintf("it acknowledges nothing, because node %s says that the group was recovered without it (see docs/reference/recovery.md#former-members-return)", witness)
}

// StuckFollowers returns, on a leader, the followers that make no progress, each with the reason. Do not modify the map.
func (r *Replica) StuckFollowers() map[engine.NodeID]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.stuck
}

// SetStuckFollowers sets the result of StuckFollowers.
func (r *Replica) SetStuckFollowers(stuck map[engine.NodeID]string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stuck = stuck
}

// Committed returns the position up to which the replica has the committed log, or 0 if it does not run.
func (r *Replica) Committed() engine.Position {
	if g := r.Live(); g != nil {
		s := g.EngineStatus()
		return min(s.Commit, s.Last)
	}
	return 0
}
