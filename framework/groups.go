package framework

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/metadata"
	"github.com/diarchy/diarchy/framework/internal/placer"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// CheckSpec validates a group before anything starts: names, ranges, engine, durability,
// options and machine.
func (n *Node) CheckSpec(spec service.GroupSpec) error {
	spec = spec.WithDefaults()
	if err := n.cfg.checkEngine(spec); err != nil {
		return err
	}
	if spec.Machine == catalogue.MachineName {
		return engine.ErrInvalid.Because("group %q: machine %q is reserved for the system group", spec.Name, spec.Machine)
	}
	if _, err := n.cfg.Machines(spec.Name, spec.Machine); err != nil {
		return engine.ErrInvalid.Because("group %q: machine %q: %s", spec.Name, spec.Machine, err)
	}
	return nil
}

// CreateGroup implements Service. If an equal group of that name exists, it is returned
// as if just created. If the existing group differs, the error names the setting and
// both values.
func (n *Node) CreateGroup(ctx context.Context, spec service.GroupSpec) (service.GroupInfo, error) {
	spec, err := n.resolveNodes(ctx, n.views.Get().KeepLimits(spec).WithDefaults())
	if err != nil {
		return service.GroupInfo{}, n.router.ClientError(err)
	}
	if err := n.CheckSpec(spec); err != nil {
		return service.GroupInfo{}, n.router.ClientError(err)
	}
	if n.Cluster() == (engine.UUID{}) {
		return service.GroupInfo{}, identity.ErrNotFormed
	}
	if err := n.awaitNodes(ctx, spec); err != nil {
		return service.GroupInfo{}, err
	}
	if spec.Replicas%2 == 0 {
		n.log.Warn("an even number of replicas tolerates no more failures than one fewer", "group", spec.Name, "replicas", spec.Replicas)
	}
	n.catalogue.Renew(ctx) // the candidates come from the newest catalogue
	if g := n.views.Get().ByName[spec.Name]; g != nil {
		if what, h, w := catalogue.Difference(g.GroupSpec, spec); what == "limits" && haveSameFixedLimits(spec.Limits, g.Limits) {
			return service.GroupInfo{}, n.router.ClientError(engine.ErrConflict.Because("there is a group %q already, where %s is %v and not %v: 'diarchy group limits' changes them", spec.Name, what, h, w))
		} else if what != "" {
			return service.GroupInfo{}, n.router.ClientError(engine.ErrConflict.Because("there is a group %q already, where %s is %v and not %v: choose another name, or destroy that group first", spec.Name, what, h, w))
		}
		if spec.Quota != 0 && spec.Quota != g.Quota {
			return service.GroupInfo{}, engine.ErrGroupExists.Because("there is a group %q already, with another quota: 'diarchy group quota' changes that", spec.Name)
		}
		if spec.OnCrash != "" && spec.OnCrash.Stored() != g.OnCrash {
			return service.GroupInfo{}, engine.ErrGroupExists.Because("there is a group %q already, with another on_crash: 'diarchy group on-crash' changes that", spec.Name)
		}
	}
	if err := n.checkLevelOf(spec); err != nil {
		return service.GroupInfo{}, n.router.ClientError(err)
	}
	if err := n.builds.AdmitNewGroup(ctx, spec); err != nil {
		return service.GroupInfo{}, err
	}
	return n.placeGroup(ctx, spec)
}

// awaitNodes waits while a cluster is forming: for its catalogue, and for the registration of the
// live nodes that a new group needs.
func (n *Node) awaitNodes(ctx context.Context, spec service.GroupSpec) error {
	ctx, cancel := context.WithTimeout(ctx, metadata.NodeReturnTimeout)
	defer cancel()
	formed := n.catalogue.Await(ctx, func(v *view.View) bool { return v.Formed() })
	if !formed {
		return engine.ErrNoQuorum.Because("this node has not seen the catalogue yet: retry when 'diarchy ready' succeeds")
	}
	n.catalogue.Await(ctx, func(v *view.View) bool {
		r := n.gossip.Roster(v)
		able := slices.DeleteFunc(r.VoteCandidates(), func(id engine.NodeID) bool {
			return v.State.Lacks(id, n.peerCalls.Heard.Node(id), spec) != "" && id != n.cfg.ID
		})
		lacking := spec.Replicas - len(able)
		return v.ByName[spec.Name] != nil || len(spec.Nodes) > 0 || lacking <= 0 || lacking > r.Unregistered()
	})
	return nil
}

// placeGroup enters a group into the catalogue, on nodes that have room for it. A node places one
// group at a time, so that each counts the replicas of those before it.
func (n *Node) placeGroup(ctx context.Context, spec service.GroupSpec) (service.GroupInfo, error) {
	reports := n.survey.AskCapacity(ctx)
	select {
	case n.creating <- struct{}{}:
		defer func() { <-n.creating }()
	case <-ctx.Done():
		return service.GroupInfo{}, engine.ErrDeadline.Because("group %q was not created: the time ran out before the catalogue was asked", spec.Name)
	}
	v := n.views.Get()
	nodes := n.gossip.Roster(v).VoteCandidates()
	if v.ByName[spec.Name] == nil {
		err := cmp.Or(v.State.CheckFree(spec.Nodes), v.State.CheckVotes(spec.Nodes...))
		if err != nil {
			return service.GroupInfo{}, err
		}
		if nodes, err = placer.ForNewGroup(v.State, nodes, reports, spec); err != nil {
			return service.GroupInfo{}, err
		}
	}
	var info service.GroupInfo
	cmd := catalogue.Command{Op: catalogue.OpCreate, ID: identity.NewUUID(), Spec: &spec, Nodes: nodes}
	r, err := n.catalogue.Propose(ctx, cmd, &info)
	if err != nil {
		return service.GroupInfo{}, n.router.ClientError(err)
	}
	n.catalogue.Await(ctx, func(v *view.View) bool { return v.ByID[info.ID] != nil || v.State.Number >= r.Token.Number })
	return info, nil
}

// checkLevelOf refuses a new group with settings that the cluster's feature level does not have, or with a program
// that the cluster lacks.
func (n *Node) checkLevelOf(spec service.GroupSpec) error {
	v, check := n.views.Get(), n.cfg.Engines[spec.Engine].CheckConfig
	if v.ByName[spec.Name] != nil {
		return nil
	}
	if err := v.CheckDeployed(spec.Name, spec.Machine); err != nil {
		return err
	}
	if err := v.NeedsLevel("a quota", level.Quotas); err != nil && spec.Quota != 0 {
		return err
	}
	if err := v.NeedsLevel(skipping, level.Skips); err != nil && spec.OnCrash == service.Skip {
		return err
	}
	if err := v.NeedsLevel("a limit for the backlog", level.Consumers); err != nil && spec.Limits.BacklogBytes != 0 {
		return err
	}
	if err := v.NeedsLevel("a limit for idempotency keys", level.IdempotencyKeys); err != nil && (spec.Limits.Keys != 0 || spec.Limits.KeySeconds != 0) {
		return err
	}
	if err := checkPartialEngine(v, spec.Engine, n.cfg.Engines[spec.Engine], nil); err != nil {
		return err
	}
	if check == nil {
		return nil
	}
	err := check(engine.Config{
		Durability: spec.Durability, Options: spec.Options, EntryBytesMax: spec.Limits.EntryBytesMax(),
		Heartbeat: n.cfg.Heartbeat, Election: n.cfg.Election, Level: v.State.FeatureLevel(),
	})
	if err != nil {
		return engine.ErrUnsupported.Because("group %q: %s", spec.Name, err) // after this error, Ensure tries again
	}
	return nil
}

// checkPartialEngine refuses a partial engine while the catalogue cannot know what that lacks, and for a group that
// needs it. The group is nil if it is new.
func checkPartialEngine(v *view.View, name string, d engine.Driver, g *catalogue.Group) error {
	if err := v.NeedsLevel(fmt.Sprintf("the partial engine %q", name), level.PartialEngines); err != nil && catalogue.DeclaredBy(d).IsPartial() {
		return err
	}
	return catalogue.CheckSettled(v.State, name, g)
}

// CommandBytes implements Service.
func (n *Node) CommandBytes(group string) int {
	if g := n.views.Get().ByName[group]; g != nil {
		return g.Limits.CommandBytes
	}
	return 0
}

// ResultBytes implements Service.
func (n *Node) ResultBytes(group string) int {
	if g := n.views.Get().ByName[group]; g != nil {
		return g.Limits.ResultBytes
	}
	return 0
}

// resolveNodes replaces the node names in a spec by ids.
func (n *Node) resolveNodes(ctx context.Context, spec service.GroupSpec) (service.GroupSpec, error) {
	spec, err := n.withNodeIDs(ctx, spec)
	return spec.WithDefaults(), err
}

// withNodeIDs is resolveNodes without the defaults.
func (n *Node) withNodeIDs(ctx context.Context, spec service.GroupSpec) (service.GroupSpec, error) {
	ids := make([]engine.NodeID, 0, len(spec.Nodes))
	for _, name := range spec.Nodes {
		id, err := n.catalogue.NodeNamed(ctx, string(name))
		if err != nil {
			return spec, err
		}
		ids = append(ids, id)
	}
	spec.Nodes = ids
	return spec, nil
}

// Ensure creates a group from the configuration, unless the group exists. It waits until
// there are enough nodes or ctx ends. If the existing group differs, the error names the
// setting and both values. Once a group has begun to switch its engine, other values of the
// settings that a switch changes are only logged.
func (n *Node) Ensure(ctx context.Context, spec service.GroupSpec) (service.GroupInfo, error) {
	given := spec
	spec = spec.WithDefaults()
	check := n.CheckSpec
	if g := n.views.Get().ByName[spec.Name]; g != nil && g.HasSwitched() {
		check = service.GroupSpec.Validate // this node may no longer have the configured engine
	}
	if err := check(spec); err != nil {
		return service.GroupInfo{}, err
	}
	var last error = engine.ErrNoQuorum.Because("group %q: this node has not formed or joined a cluster yet", spec.Name)
	for {
		views, own, members := n.views.Changed(), n.changed.Wait(), n.gossip.Changed()
		v := n.views.Get()
		if g := v.ByName[spec.Name]; g != nil {
			// This node may have been away during a switch, and its configuration may be newer than its catalogue.
			mayBeOld := !g.HasSwitched() && !g.EngineSettings().Equal(spec.EngineSettings()) && v.State.FeatureLevel() >= level.Eras
			if !mayBeOld || n.catalogue.Renew(ctx) {
				g = cmp.Or(n.views.Get().ByName[spec.Name], g)
				return g.GroupInfo, n.compareConfigured(ctx, &g.GroupInfo, given)
			}
			last = engine.ErrNoQuorum.Because("group %q runs on %s and is configured with %s, and the group system cannot say yet whether it has switched",
				g.Name, g.EngineSettings(), spec.EngineSettings())
		} else if v.Formed() {
			var done bool
			var info service.GroupInfo
			if info, done, last = n.tryEnsure(ctx, v, spec); done {
				return info, last
			}
		}
		pause, cancel := context.WithTimeout(ctx, n.cfg.Tick)
		select {
		case <-views:
		case <-own:
		case <-members:
		case <-pause.Done():
		}
		cancel()
		if ctx.Err() != nil {
			return service.GroupInfo{}, last
		}
		if n.ctx.Err() != nil {
			return service.GroupInfo{}, engine.ErrStopped
		}
	}
}

// compareConfigured returns an error if a group differs from its configuration. It only logs the
// differences that a command of an operator can have made.
func (n *Node) compareConfigured(ctx context.Context, g *service.GroupInfo, given service.GroupSpec) error {
	want, err := n.resolveNodes(ctx, n.views.Get().KeepLimits(given).WithDefaults())
	if err != nil {
		return err
	}
	if g.Machine != want.Machine && (catalogue.SameButVersion(g.Machine, want.Machine) || service.IsDeployed(g.Machine)) {
		n.log.Warn("a group runs another version of its machine than the configuration says: 'diarchy group upgrade' changes it",
			"group", g.Name, "runs", g.Machine, "configured", want.Machine)
		want.Machine = g.Machine
	}
	if want.Quota != 0 && want.Quota != g.Quota {
		n.log.Warn("a group has another quota than the configuration says, which applies only to a new group: 'diarchy group quota' changes it",
			"group", g.Name, "has", g.Quota, "configured", want.Quota)
	}
	if want.OnCrash != "" && want.OnCrash.Stored() != g.OnCrash {
		n.log.Warn("a group has another on_crash than the configuration says, which applies only to a new group: 'diarchy group on-crash' changes it",
			"group", g.Name, "configured", want.OnCrash)
	}
	// A node that was away may have a newer configuration than its catalogue, so this does not ask for LimitsAt.
	if want.Limits.WithAllDefaults() != g.Limits.WithAllDefaults() && haveSameFixedLimits(want.Limits, g.Limits) {
		n.log.Warn("a group has other limits than the configuration says, which apply only to a new group: 'diarchy group limits' changes them",
			"group", g.Name, "has", g.Limits.WithAllDefaults(), "configured", want.Limits.WithAllDefaults())
		want.Limits = g.Limits
	}
	rest, configured := want, want.EngineSettings()
	rest.SetEngineSettings(g.EngineSettings())
	if err := catalogue.CheckSame(g.GroupSpec, rest); err != nil {
		return err
	}
	switch what, h, w := catalogue.Difference(g.GroupSpec, want); {
	case what == "", g.Switch != nil && g.Switch.Settings.Equal(configured):
	case g.HasSwitched():
		n.log.Warn("a group has switched its engine, and the configuration has other settings, which apply only to a new group: update the configuration",
			"group", g.Name, "runs", g.EngineSettings().String(), "configured", configured.String())
	default:
		return engine.ErrConflict.Because("group %q: %s is %v in the catalogue and %v in the configuration: change the configuration back; 'diarchy group engine %s %s' changes the running group",
			g.Name, what, h, w, g.Name, want.Engine)
	}
	return nil
}

// tryEnsure creates the group if there are enough nodes. The result "done" is false if
// another try may succeed.
func (n *Node) tryEnsure(ctx context.Context, v *view.View, spec service.GroupSpec) (info service.GroupInfo, done bool, err error) {
	have := len(n.gossip.Roster(n.views.Get()).VoteCandidates())
	if len(spec.Nodes) > 0 {
		if spec, err = n.resolveNodes(ctx, spec); err != nil {
			return info, false, err // a node named in the spec may still join
		}
		have = len(v.Nodes)
	}
	if have < spec.Replicas {
		return info, false, catalogue.TooFewNodes(spec, have)
	}
	if info, err = n.CreateGroup(ctx, spec); err == nil {
		return info, true, nil
	}
	if n.views.Get().ByName[spec.Name] != nil { // this node has only now learned of the group
		return info, false, err
	}
	switch engine.AsError(err).Code {
	case engine.CodeConflict, engine.CodeInvalid, engine.CodeDenied:
		return info, true, err
	case engine.CodeTooLarge: // a node without room may get some, but the catalogue has a fixed limit
		return info, len(v.State.Groups) >= catalogue.GroupsMax, err
	}
	return info, false, err
}

// DestroyGroup implements Service.
func (n *Node) DestroyGroup(ctx context.Context, group, confirm string) error {
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return err
	}
	if confirm != group {
		return engine.ErrInvalid.Because("destroying group %q removes its data everywhere: its name must be given twice (the second was %q)", group, confirm)
	}
	if t.Info.System {
		return engine.ErrDenied.Because("the system group cannot be destroyed")
	}
	if _, err := n.catalogue.Change(ctx, catalogue.Command{Op: catalogue.OpDestroy, ID: t.Info.ID}); err != nil {
		return n.router.ClientError(fmt.Errorf("destroy group %q: %w", group, err))
	}
	return nil
}
