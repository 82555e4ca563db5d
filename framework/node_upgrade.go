package framework

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/others"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
)

var (
	_ service.Upgrader       = (*Node)(nil)
	_ service.DowngradeGuard = (*Node)(nil)
)

// RefusesDowngrades implements service.DowngradeGuard.
func (n *Node) RefusesDowngrades() bool {
	return n.views.Get().State.FeatureLevel() >= level.RefusedDowngrades
}

// UpgradeWith implements service.Upgrader. If an answer is lost, it asks again. If the first
// request has committed the upgrade, the second request succeeds without another upgrade.
func (n *Node) UpgradeWith(ctx context.Context, group, machine string, o service.UpgradeOptions) (service.UpgradeReport, error) {
	ctx, cancel := withDefaultTimeout(ctx, replaceTimeout)
	defer cancel()
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return service.UpgradeReport{}, err
	}
	var unknown error
	for {
		rep, err := route(ctx, n.router, t,
			func(g *replica.Group) (service.UpgradeReport, error) {
				return n.coordinator.upgrade(ctx, t.info, g, machine, o)
			},
			func(p *peer.Peer) (service.UpgradeReport, error) {
				return peer.AskLeader(ctx, n.others.Peers, t.info.ID, p.Node, false, func(ctx context.Context) (service.UpgradeReport, error) {
					return p.UpgradeGroupWith(ctx, t.info.ID, machine, o)
				})
			})
		again := err != nil && engine.HappenedOf(err) == engine.Maybe
		if err != nil && !o.DryRun {
			err = waitedFor(ctx, unknown, err)
		}
		if !again || ctx.Err() != nil {
			return rep, n.router.clientError(err)
		}
		unknown = err
		n.log.Info("the outcome of an upgrade is unknown: asking again", "group", group, "err", err)
		notify.Sleep(ctx, n.cfg.Tick/4)
	}
}

// upgrade runs on the leader. The machine is tried on the leader, then on every
// member that can be reached, and only then is the upgrade committed.
func (co *coordinator) upgrade(ctx context.Context, info *service.GroupInfo, g *replica.Group, machine string, o service.UpgradeOptions) (rep service.UpgradeReport, err error) {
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
		if rep, err = co.tryMachine(ctx, info.ID, g, t); err != nil || o.DryRun {
			return rep, err
		}
		co.expectUpgrade(ctx, info.ID, g, t, time.Since(began))
		if rep.Number, err = t.Commit(ctx, g, upgradeTimeoutFactor*time.Since(began)); err != nil {
			return rep, err
		}
	}
	co.catalogue.tellUpgrade(ctx, info, g.Status().Machine)
	if path := g.KeptState(ctx); path != "" {
		rep.Kept = co.cfg.Name + ":" + path
	}
	return rep, nil
}

// tryMachine tries a machine on the leader, then on every member that can be reached (see
// tryOnMembers).
func (co *coordinator) tryMachine(ctx context.Context, id engine.UUID, g *replica.Group, t replica.Trial) (rep service.UpgradeReport, err error) {
	if listed := co.views.Get().ByID[id]; listed != nil {
		if err := co.catalogue.checkDeployed(ctx, listed.Name, t.Machine); err != nil {
			return rep, err
		}
		if err := co.tellDeployed(ctx, &listed.GroupInfo, g); err != nil {
			return rep, err
		}
	}
	if err := co.depot.admit(ctx, id, t.Machine); err != nil {
		return rep, refusedUpgrade(co.cfg.Name, err)
	}
	q := &peerpb.MachineRequest{Group: id[:], Machine: t.Machine, At: t.At, DropFields: t.DropFields, Replay: t.Replay, ReplayAfter: uint64(t.ReplayAfter)}
	t.CompareFields = true
	opened, trial, err := t.Run(ctx, g)
	if err != nil {
		return rep, refusedUpgrade(co.cfg.Name, err)
	}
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
func (co *coordinator) checkNamedAccess(ctx context.Context, id engine.UUID, machine string) error {
	co.catalogue.fetch(ctx)
	v := co.views.Get()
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

// tellDeployed is called before a group leaves its machine. The catalogue would discard a program of which it never learns that it has run.
func (co *coordinator) tellDeployed(ctx context.Context, info *service.GroupInfo, g *replica.Group) error {
	if m := g.Status().Machine; service.IsDeployed(m.Machine) && !co.catalogue.tellUpgrade(ctx, info, m) {
		return engine.ErrNoQuorum.Because("the catalogue cannot be told that the group runs %s: see 'diarchy group status system'; "+
			"nothing was changed", m.Machine)
	}
	return nil
}

// admitOnMember lets a member without room for a program pass as one that is down: it catches up later.
func (s *peerService) admitOnMember(ctx context.Context, group engine.UUID, machine string) error {
	err := s.depot.admit(ctx, group, machine)
	if errors.Is(err, engine.ErrNoRoom) {
		return engine.ErrStopped.Because("%s", err)
	}
	return err
}

// upgradeTimeoutFactor sets the timeout for the upgrade itself, as a multiple of the time
// that the trials took.
const upgradeTimeoutFactor = 4

func refusedUpgrade(node string, err error) error {
	if engine.HappenedOf(err) == engine.No && engine.AsError(err).Code != engine.CodeInvalid {
		return err
	}
	return refusedBy(node, "cannot change to it", err)
}

// tryOnMembers makes every member try the machine. The machine must have the same name and
// version everywhere. At least a majority of the voters must have tried it. The result
// lists the members that could not try the machine, because they, or the machines that they
// run now, are down.
func (co *coordinator) tryOnMembers(ctx context.Context, q *peerpb.MachineRequest, want *peerpb.MachineReply, members engine.Membership) ([]engine.NodeID, error) {
	untried, err := co.everyMember(ctx, engine.UUID(q.Group), members, func(m engine.NodeID) error {
		is, err := others.Call(ctx, co.others, m, (*peer.Peer).TryMachine, q)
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

// Upgrade implements peerpb.PeerServer.
func (s *peerService) Upgrade(ctx context.Context, q *peerpb.MachineRequest) (*peerpb.ReportReply, error) {
	return s.upgrade(ctx, q, false)
}

// TryUpgrade implements peerpb.PeerServer.
func (s *peerService) TryUpgrade(ctx context.Context, q *peerpb.MachineRequest) (*peerpb.ReportReply, error) {
	return s.upgrade(ctx, q, true)
}

func (s *peerService) upgrade(ctx context.Context, q *peerpb.MachineRequest, dryRun bool) (*peerpb.ReportReply, error) {
	return replyWith(s, q.Group, func(g *replica.Group) (*peerpb.ReportReply, error) {
		t, err := s.router.target(engine.UUID(q.Group), "")
		if err != nil {
			return nil, err
		}
		o := service.UpgradeOptions{DropFields: q.DropFields, DryRun: dryRun, Replay: q.Replay, AcceptFrom: q.AcceptFrom, RefuseDowngrade: q.RefuseDowngrade}
		return reportReply(s.coordinator.upgrade(ctx, t.info, g, q.Machine, o))
	})
}

// TryMachine implements peerpb.PeerServer.
func (s *peerService) TryMachine(ctx context.Context, q *peerpb.MachineRequest) (*peerpb.MachineReply, error) {
	return replyWith(s, q.Group, func(g *replica.Group) (*peerpb.MachineReply, error) {
		if err := s.admitOnMember(ctx, engine.UUID(q.Group), q.Machine); err != nil {
			return nil, err
		}
		o := service.UpgradeOptions{DropFields: q.DropFields, Replay: q.Replay}
		opened, _, err := replica.Trial{Machine: q.Machine, At: q.At, ReplayAfter: engine.Position(q.ReplayAfter), UpgradeOptions: o}.Run(ctx, g)
		return &peerpb.MachineReply{Name: opened.Name, Version: opened.Version}, err
	})
}

// ResolveDropping implements service.Upgrader.
func (n *Node) ResolveDropping(ctx context.Context, group string, r service.Resolution, fields []string) error {
	limit := changeTimeout
	if r.Upgrade != "" {
		limit = replaceTimeout
	}
	ctx, cancel := withDefaultTimeout(ctx, limit)
	defer cancel()
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return err
	}
	_, err = route(ctx, n.router, t,
		func(g *replica.Group) (struct{}, error) {
			return struct{}{}, n.coordinator.resolve(ctx, t.info.ID, g, r, fields)
		},
		func(p *peer.Peer) (struct{}, error) {
			ctx, sent := peer.WatchSent(ctx)
			_, err := p.Resolve(ctx, &peerpb.ResolveRequest{
				Group: t.info.ID[:], At: r.At, Skip: r.Skip, Upgrade: r.Upgrade, DropFields: fields, AcceptLoss: r.AcceptLoss, RefuseDowngrade: r.RefuseDowngrade,
			})
			return struct{}{}, p.CallError(err, true, sent.Load())
		})
	return n.router.clientError(err)
}

// resolve runs on the leader. If the group is to continue with another version of its state
// machine, this node and every other reachable member try that version first. If one of them
// refuses it, nothing is committed.
func (co *coordinator) resolve(ctx context.Context, id engine.UUID, g *replica.Group, r service.Resolution, drop []string) error {
	if _, err := g.CheckResolution(r); err != nil {
		return err
	}
	if r.Upgrade != "" {
		o := service.UpgradeOptions{DropFields: drop, RefuseDowngrade: r.RefuseDowngrade}
		if _, err := co.tryMachine(ctx, id, g, replica.Trial{Machine: r.Upgrade, At: r.At, UpgradeOptions: o}); err != nil {
			return err
		}
	}
	return g.ResolveDropping(ctx, r, drop)
}
