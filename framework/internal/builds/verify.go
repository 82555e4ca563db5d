package builds

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// CheckAllowed refuses a deployed build whose key the node does not allow now, even if it has the file.
func (rg *Registry) CheckAllowed(ctx context.Context, ref programs.Ref) error {
	switch {
	case !service.IsDeployed(ref.Machine):
		return nil
	case rg.cfg.Signers == nil:
		return errNoDeploy
	}
	signers, err := rg.cfg.Signers()
	if err != nil {
		return engine.ErrDenied.Because("the file of signers cannot be used: %s", err)
	}
	_, err = rg.allowedHead(ctx, ref, signers)
	return err
}

var errNoDeploy = engine.ErrDenied.Because("it runs no deployed programs, because its configuration lacks deploy.signers_file")

// Admit says whether this node lets its replica of a group change to a machine. The key of a deployed one must still be
// allowed, and also for the name of the machine that it replaces. Only trials ask: once the group has decided, its
// replicas must follow.
func (rg *Registry) Admit(ctx context.Context, group engine.UUID, machine string) error {
	r := rg.cfg.Replicas.Get(group)
	switch {
	case !service.IsDeployed(machine):
		return nil
	case r == nil:
		return engine.ErrStopped.Because("the replica has stopped")
	}
	ref := programs.Ref{Group: r.Info().Name, Machine: machine}
	h, signers, err := rg.checkKey(ctx, ref)
	if err != nil {
		return err
	}
	runs := cmp.Or(r.RunningMachine(), r.Info().Machine)
	if err := signers.CheckKey(h.Key(), programs.NameOf(runs)); err != nil {
		return engine.ErrDenied.Because("group %s runs %s, and on node %s, %s; nothing was changed", ref.Group, runs, rg.cfg.Name, err)
	}
	return nil
}

// AdmitNewGroup is Admit for a group that is about to be created. Its build may have been sent long ago, so the nodes that
// have taken it then are asked again. As in an upgrade, none may refuse, and a majority must respond.
func (rg *Registry) AdmitNewGroup(ctx context.Context, spec service.GroupSpec) error {
	v := rg.cfg.Views.Get()
	p := v.State.Program(spec.Name, spec.Machine)
	if p == nil || v.ByName[spec.Name] != nil {
		return nil
	}
	nodes := slices.Clone(spec.Nodes)
	if len(nodes) == 0 {
		nodes = rg.cfg.Gossip.Roster(v).VoteCandidates()
	}
	nodes = slices.DeleteFunc(nodes, func(id engine.NodeID) bool { return !slices.Contains(p.On, id) })
	if len(nodes) == 0 {
		return engine.ErrInvalid.Because("group %q has no node that can run %s: 'diarchy deploy' sends it", spec.Name, spec.Machine)
	}
	ctx, cancel := context.WithTimeout(ctx, rg.cfg.CallTimeout)
	defer cancel()
	failures := rg.offer(ctx, nodes, &peerpb.ProgramRequest{Group: spec.Name, Machine: spec.Machine, Confirm: true})
	confirmed := 0
	for _, id := range nodes {
		if err := failures[id]; errors.Is(err, engine.ErrDenied) {
			return engine.ErrDenied.Because("group %q was not created: %s", spec.Name, engine.AsError(err).Message)
		} else if err == nil {
			confirmed++
		}
	}
	if confirmed <= len(nodes)/2 {
		return engine.ErrNoQuorum.Because("group %q was not created: only %d of %d nodes have confirmed the key of %s; "+
			"see 'diarchy status', and retry", spec.Name, confirmed, len(nodes), spec.Machine)
	}
	return nil
}

// checkKey returns ErrDenied unless this node allows a build's key now. It also returns what it has read for that.
func (rg *Registry) checkKey(ctx context.Context, ref programs.Ref) (h programs.Head, signers programs.Signers, err error) {
	if rg.cfg.Signers == nil {
		return h, nil, errNoDeploy
	}
	if signers, err = rg.cfg.Signers(); err != nil {
		return h, nil, engine.ErrDenied.Because("on node %s, the file of signers cannot be used: %s", rg.cfg.Name, err)
	}
	if h, err = rg.allowedHead(ctx, ref, signers); errors.Is(err, engine.ErrDenied) {
		err = engine.ErrDenied.Because("on node %s, %s: if you trust this build, use 'diarchy deploy --sign-again'; nothing was changed",
			rg.cfg.Name, err)
	}
	return h, signers, err
}

// allowedHead fetches a build unless this node has it with a signature that it allows.
func (rg *Registry) allowedHead(ctx context.Context, ref programs.Ref, signers programs.Signers) (programs.Head, error) {
	h, err := rg.store.Head(ref)
	var denied error
	if err == nil {
		if denied = signers.Check(h); denied == nil {
			return h, nil
		}
	}
	if err := rg.fetch(ctx, ref, rg.sources(ref.Group)...); err != nil {
		return h, cmp.Or(denied, err)
	}
	return rg.store.Head(ref)
}

// auditKeys publishes which running builds have a key that is no longer allowed. It returns the signers.
func (rg *Registry) auditKeys() programs.Signers {
	status := &service.DeployStatus{System: programs.ThisSystem}
	defer rg.cfg.Survey.Published.Deploy.Store(status)
	signers, err := rg.cfg.Signers()
	if err != nil {
		status.SignersErr = service.ValidText(err.Error())
		return nil
	}
	if err := signers.Ignored(); err != nil {
		status.SignersIgnored = service.ValidText(err.Error())
	}
	for group, r := range rg.cfg.Replicas.All().ByName {
		if machine := r.RunningMachine(); service.IsDeployed(machine) {
			if h, err := rg.store.Head(programs.Ref{Group: group, Machine: machine}); err == nil && signers.Check(h) != nil {
				status.Disallowed = append(status.Disallowed, service.Program{Group: group, Machine: machine, Key: h.Key()})
			}
		}
	}
	slices.SortFunc(status.Disallowed, func(a, b service.Program) int { return strings.Compare(a.Group, b.Group) })
	return signers
}
