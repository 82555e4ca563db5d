package rollout

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Upgrade runs on the leader. The machine is tried on the leader, then on every
// member that can be reached, and only then is the upgrade committed.
func (co *Coordinator) Upgrade(ctx context.Context, info *service.GroupInfo, g *replica.Group, machine string, o service.UpgradeOptions) (rep service.UpgradeReport, err error) {
	s := g.EngineStatus()
	switch {
	case info.System:
		return rep, engine.ErrDenied.Because("the system group's machine is part of the program: upgrade the nodes")
	case s.Role != engine.RoleLeader:
		return rep, replica.NotLeader(s)
	}
	m := g.Status().Machine
	if m.Machine == machine && !o.DryRun {
		if m, err = g.ConfirmedMachine(ctx); err != nil {
			return rep, err
		}
	}
	rep.Machine, rep.Name, rep.Version = machine, m.Name, m.Version
	if m.Machine != machine || m.Upgrade != nil || o.DryRun {
		defer g.KeepLeading()()
		began := time.Now()
		t := replica.Trial{Machine: machine, UpgradeOptions: o}
		if t, err = t.Pin(g); err != nil {
			return rep, refusedUpgrade(co.cfg.Name, err)
		}
		if o.Replay {
			if t.ReplayAfter, err = g.ReplayBase(ctx); err != nil {
				return rep, err
			}
		}
		if rep, err = co.tryMachine(ctx, info.ID, g, &t); err != nil || o.DryRun {
			return rep, err
		}
		co.expectUpgrade(ctx, info.ID, g, t, time.Since(began))
		if rep.Number, err = t.Commit(ctx, g, upgradeTimeoutFactor*time.Since(began)); err != nil {
			return rep, err
		}
	}
	co.cfg.Catalogue.RecordUpgrade(ctx, info, g.Status().Machine)
	if path := g.KeptState(ctx); path != "" {
		rep.Kept = co.cfg.Name + ":" + path
	}
	return rep, nil
}

// tryMachine tries a machine on the leader, then on every member that can be reached (see
// tryOnMembers). It sets t.Seeded.
func (co *Coordinator) tryMachine(ctx context.Context, id engine.UUID, g *replica.Group, t *replica.Trial) (rep service.UpgradeReport, err error) {
	if listed := co.cfg.Views.Get().ByID[id]; listed != nil {
		if err := co.cfg.Catalogue.CheckDeployed(ctx, listed.Name, t.Machine); err != nil {
			return rep, err
		}
		if err := co.recordDeployed(ctx, &listed.GroupInfo, g); err != nil {
			return rep, err
		}
	}
	if err := co.cfg.Builds.Admit(ctx, id, t.Machine); err != nil {
		return rep, refusedUpgrade(co.cfg.Name, err)
	}
	q := &peerpb.MachineRequest{Group: id[:], Machine: t.Machine, At: t.At, DropFields: t.DropFields, Replay: t.Replay, ReplayAfter: uint64(t.ReplayAfter)}
	t.CompareFields = true
	opened, trial, err := t.Run(ctx, g)
	if err != nil {
		return rep, refusedUpgrade(co.cfg.Name, err)
	}
	t.Seeded = opened.Capabilities.Seeded
	if g.HasTypedCalls() && !opened.Capabilities.TypedCalls {
		if err := co.checkNamedAccess(ctx, id, t.Machine); err != nil {
			return rep, err
		}
	}
	rep = service.UpgradeReport{Machine: q.Machine, Name: opened.Name, Version: opened.Version, Trial: &trial}
	if len(trial.Faults) == 0 { // or a member's refusal would hide the report of a dry run
		want := peerpb.MachineReply{Name: opened.Name, Version: opened.Version}
		rep.Untried, err = co.tryOnMembers(ctx, q, &want, g.EngineStatus().Membership)
	}
	return rep, err
}

// checkNamedAccess refuses a machine without typed calls if that would lock clients out.
func (co *Coordinator) checkNamedAccess(ctx context.Context, id engine.UUID, machine string) error {
	co.cfg.Catalogue.Fetch(ctx)
	v := co.cfg.Views.Get()
	group := v.ByID[id]
	for _, grant := range v.State.Access {
		if group != nil && needsTypedCalls(grant.Rules, group.Name) {
			return engine.ErrInvalid.Because("%s does not declare typed calls, so access %q would be denied its named commands and queries: "+
				"use a build that does, or first allow the whole group with 'diarchy access change'; nothing was changed", machine, grant.Name)
		}
	}
	return nil
}

// needsTypedCalls reports whether some commands or queries of a group are allowed only by their names.
func needsTypedCalls(rules []service.AccessRule, group string) bool {
	has := map[service.Right]bool{}
	for _, r := range rules {
		if r.Covers(group) && (r.IsNarrow() || r.Keys == "") {
			has[r.Right] = true
		}
	}
	writes := has[service.MayWrite] || has[service.MayAdmin]
	return !writes && (has[service.MayCommand] || has[service.MayQuery] && !has[service.MayRead])
}

// recordDeployed is called before a group leaves its machine. The catalogue would discard a build of which it never learns that it has run.
func (co *Coordinator) recordDeployed(ctx context.Context, info *service.GroupInfo, g *replica.Group) error {
	if m := g.Status().Machine; service.IsDeployed(m.Machine) && !co.cfg.Catalogue.RecordUpgrade(ctx, info, m) {
		return engine.ErrNoQuorum.Because("the catalogue cannot be told that the group runs %s: see 'diarchy group status system'; "+
			"nothing was changed", m.Machine)
	}
	return nil
}

// upgradeTimeoutFactor sets the timeout for the upgrade itself, as a multiple of the time
// that the trials took.
const upgradeTimeoutFactor = 4

func refusedUpgrade(node string, err error) error {
	if engine.HappenedOf(err) == engine.No && engine.AsError(err).Code != engine.CodeInvalid {
		return err
	}
	return refusedBy(node, "rejected the new version, so the group cannot change to it", err)
}

// tryOnMembers makes every member try the machine. The machine must have the same name and
// version everywhere. At least a majority of the voters must have tried it. The result
// lists the members that could not try the machine, because they, or the machines that they
// run now, are down.
func (co *Coordinator) tryOnMembers(ctx context.Context, q *peerpb.MachineRequest, want *peerpb.MachineReply, members engine.Membership) ([]engine.NodeID, error) {
	untried, err := co.everyMember(ctx, engine.UUID(q.Group), members, func(m engine.NodeID) error {
		is, err := peercalls.Call(ctx, co.cfg.Others, m, (*peer.Peer).TryMachine, q)
		if err != nil {
			return err
		}
		if is.Name != want.Name || is.Version != want.Version {
			return engine.ErrInvalid.Because("there it is %s version %q, and on the leader %s version %q", is.Name, is.Version, want.Name, want.Version)
		}
		return nil
	})
	if err != nil {
		return nil, refusedUpgrade(err.node, err.error)
	}
	ready := 0
	for _, m := range members.Members {
		if m.Suffrage == engine.Voter && !slices.Contains(untried, m.ID) {
			ready++
		}
	}
	if ready < members.Voters()/2+1 {
		return nil, engine.ErrNoQuorum.Because("%d of %d voters could try the machine, fewer than a majority; nothing was changed", ready, members.Voters())
	}
	return untried, nil
}

// Resolve runs on the leader. If the group is to continue with another version of its state
// machine, this node and every other reachable member try that version first. If one of them
// refuses it, nothing is committed.
func (co *Coordinator) Resolve(ctx context.Context, id engine.UUID, g *replica.Group, r service.Resolution, drop []string) error {
	if _, err := g.CheckResolution(r); err != nil {
		return err
	}
	t := replica.Trial{Machine: r.Upgrade, At: r.At, UpgradeOptions: service.UpgradeOptions{DropFields: drop, AllowDowngrade: r.AllowDowngrade}}
	if r.Upgrade != "" {
		if _, err := co.tryMachine(ctx, id, g, &t); err != nil {
			return err
		}
	}
	return t.Resolve(ctx, g, r)
}

// expectTimeoutMin is what members get at least to start the new version.
const expectTimeoutMin = 10 * time.Second

// expectUpgrade lets all members start a version that has passed its trials, while commands still go on. That is less work
// than the trials, whose time it gets. A member that fails starts the version in the pause.
func (co *Coordinator) expectUpgrade(ctx context.Context, id engine.UUID, g *replica.Group, t replica.Trial, trials time.Duration) {
	if !t.MayTakeOver(g) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, max(trials, expectTimeoutMin))
	defer cancel()
	var own sync.WaitGroup
	defer own.Wait()
	own.Go(func() { g.ExpectUpgrade(ctx, t.Machine) })
	q := &peerpb.MachineRequest{Group: id[:], Machine: t.Machine}
	co.everyMember(ctx, id, g.EngineStatus().Membership, func(m engine.NodeID) error {
		_, err := peercalls.Call(ctx, co.cfg.Others, m, (*peer.Peer).ExpectUpgrade, q)
		return err
	})
}
