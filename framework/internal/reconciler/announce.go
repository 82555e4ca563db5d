package reconciler

import (
	"context"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// reconcileLimits is like reconcileQuota.
func (rc *Reconciler) reconcileLimits(ctx context.Context, r *supervisor.Replica, g *catalogue.Group) {
	live := r.Live()
	if live == nil {
		return
	}
	live.WantLimits(g.Limits, g.LimitsAt)
	if limits, at := live.Limits(); at > g.LimitsAt && supervisor.Leads(live) {
		cmd := catalogue.Command{Op: catalogue.OpGroupLimits, ID: g.ID, Limits: limits, LimitsAt: at}
		if _, err := rc.cfg.Catalogue.Propose(ctx, cmd, nil); err != nil {
			rc.cfg.Log.Debug("the catalogue could not be told of limits yet", "group", g.Name, "err", err)
		}
	}
}

// reconcileQuota tells a replica which quota the catalogue has for its group. If the catalogue has lost
// the latest change, the group's leader tells the catalogue.
func (rc *Reconciler) reconcileQuota(ctx context.Context, r *supervisor.Replica, g *catalogue.Group) {
	live := r.Live()
	if live == nil {
		return
	}
	live.WantQuota(g.Quota, g.QuotaAt)
	if u := live.Usage(); u.QuotaAt > g.QuotaAt && supervisor.Leads(live) {
		cmd := catalogue.Command{Op: catalogue.OpQuota, ID: g.ID, Quota: u.Quota, QuotaAt: u.QuotaAt}
		if _, err := rc.cfg.Catalogue.Propose(ctx, cmd, nil); err != nil {
			rc.cfg.Log.Debug("the catalogue could not be told of a quota yet", "group", g.Name, "err", err)
		}
	}
}

// announceRecovery tells the catalogue which members a group has after a recovery. Only
// the group's leader does this, because a group without a leader has not recovered yet.
func (rc *Reconciler) announceRecovery(ctx context.Context, r *supervisor.Replica, record datadir.Record) {
	if !supervisor.Leads(r.Live()) {
		return
	}
	members := record.Recovered
	if len(members) == 0 {
		members = record.Group.Placed
	}
	cmd := catalogue.Command{Op: catalogue.OpIncarnation, ID: r.GroupID, Incarnation: record.Group.Incarnation, Nodes: members}
	if rc.cfg.Views.Get().State.FeatureLevel() >= level.Eras {
		cmd.Spec, cmd.Eras = &record.Group.GroupSpec, &record.Group.Eras
	}
	if _, err := rc.cfg.Catalogue.Propose(ctx, cmd, nil); err != nil {
		rc.cfg.Log.Warn("the catalogue could not be told of the recovery yet", "group", record.Group.Name, "err", err)
	}
}

// announceGroup adds a running group to a catalogue that has lost it. That happens when the
// system group is recovered without its last commands, or in old data, where a restore could replace
// the catalogue. Only the group's leader does this. The new entry must have the same
// members and feature level as the group, because the nodes change a group that differs from its
// entry. If such an entry is impossible, announceGroup only logs a warning.
func (rc *Reconciler) announceGroup(ctx context.Context, v *view.View, r *supervisor.Replica) {
	g := r.Live()
	if g == nil || r.GroupID == rc.cfg.Identity.SystemID() || !v.Formed() {
		return
	}
	status, info := g.EngineStatus(), r.Info()
	if status.Role != engine.RoleLeader {
		return
	}
	spec, members := info.GroupSpec, service.SortedIDs(peercalls.MemberIDs(status.Membership))
	spec.Machine, spec.Quota, spec.Limits, spec.Nodes = info.OriginalMachine(), info.OriginalQuota(), info.OriginalLimits(), nil
	gone := slices.ContainsFunc(members, func(id engine.NodeID) bool {
		return v.Nodes[id] == nil || !v.Nodes[id].MayVote()
	})
	if gone || len(members) != spec.Replicas || max(1, info.Level) != v.State.FeatureLevel() || v.ByName[spec.Name] != nil {
		r.UnlistedWarning.Do(func() {
			rc.cfg.Log.Warn("the catalogue does not have this group, and it cannot be added as it is: save a backup of it, and restore that into a new group", "group", spec.Name, "id", r.GroupID)
		})
		return
	}
	cmd := catalogue.Command{Op: catalogue.OpCreate, ID: r.GroupID, Spec: &spec, Nodes: members, Level: max(1, info.Level)}
	if _, err := rc.cfg.Catalogue.Propose(ctx, cmd, nil); err != nil {
		rc.cfg.Log.Warn("the catalogue could not be told of a group that it lacks yet", "group", spec.Name, "err", err)
	}
}

// announceUpgrade records a group's latest upgrade in the catalogue, if this node leads the
// group.
func (rc *Reconciler) announceUpgrade(ctx context.Context, r *supervisor.Replica, g *catalogue.Group) {
	live := r.Live()
	if live == nil {
		return
	}
	switch m := live.Status().Machine; {
	case m.UpgradedAt > g.UpgradedAt && supervisor.Leads(live):
		rc.cfg.Catalogue.RecordUpgrade(ctx, &g.GroupInfo, m)
	case lacksUpgrade(m, g) && m.State == "running" && supervisor.Leads(live):
		rc.announceLostUpgrade(ctx, live, g)
	}
}

func lacksUpgrade(m service.MachineStatus, g *catalogue.Group) bool {
	return m.UpgradedAt < g.UpgradedAt || m.UpgradedAt == g.UpgradedAt && m.UpgradedAt != 0 && m.Machine != g.Machine
}

// announceLostUpgrade corrects a catalogue that has an upgrade which the group has lost in a recovery. The catalogue hears only of
// committed ones. So a leader that has executed all that was committed afterwards, and lacks it, is not merely behind.
func (rc *Reconciler) announceLostUpgrade(ctx context.Context, live *replica.Group, g *catalogue.Group) {
	if rc.cfg.Views.Get().State.FeatureLevel() < level.Reverts {
		return
	}
	wait, cancel := context.WithTimeout(ctx, rc.cfg.Tick)
	defer cancel()
	m, err := live.ConfirmedMachine(wait)
	if err != nil || !lacksUpgrade(m, g) {
		return
	}
	cmd := catalogue.Command{Op: catalogue.OpUpgrade, ID: g.ID, Machine: m.Machine, At: m.UpgradedAt, Lost: g.UpgradedAt}
	if _, err := rc.cfg.Catalogue.Propose(ctx, cmd, nil); err != nil {
		rc.cfg.Log.Warn("the catalogue could not be told yet that the group has lost an upgrade", "group", g.Name, "err", err)
	}
}

// announceEras tells a catalogue that has lost some of a group's switches.
func (rc *Reconciler) announceEras(ctx context.Context, v *view.View, own *service.GroupInfo) {
	if v.State.Number < own.ErasAt { // this copy is old: after a recovery the numbers are higher than before
		return
	}
	cmd := catalogue.Command{Op: catalogue.OpSwitch, Stage: catalogue.Reached, ID: own.ID, Incarnation: own.Incarnation, Spec: &own.GroupSpec, Eras: &own.Eras}
	if _, err := rc.cfg.Catalogue.Propose(ctx, cmd, nil); err != nil {
		rc.cfg.Log.Debug("the catalogue could not be told of a switch of engines yet", "group", own.Name, "err", err)
	}
}
