package framework

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// A copy is a deploy whose bundle comes from another group, and not from the client. A signature names no group, so
// whoever may read the source could fetch the bundle and send it back: the copy gives nobody a new power. It takes the
// path of any deploy from there on, with the same checks of the key, and the same entries in the catalogue.
// Once it is listed, nothing that happens to the source concerns it.

// CreateGroupFrom implements Service.
func (n *Node) CreateGroupFrom(ctx context.Context, spec service.GroupSpec, by, source string) (service.GroupInfo, error) {
	info, err := n.createFrom(ctx, spec, by, source)
	return info, n.router.ClientError(err)
}

func (n *Node) createFrom(ctx context.Context, given service.GroupSpec, by, source string) (info service.GroupInfo, err error) {
	switch {
	case given.Machine != "":
		return info, engine.ErrInvalid.Because("a group that is created from another runs that one's machine: name no machine")
	case service.ValidName(source) != nil, source == service.SystemGroup, source == given.Name:
		return info, engine.ErrInvalid.Because("%.80q cannot be the source of group %.80q: name another of your groups", source, given.Name)
	case !n.catalogue.Renew(ctx): // an old one could name a build that the source has left
		return info, engine.ErrNoQuorum.Because("group %.80q was not created: the group system does not answer", given.Name)
	}
	if given, err = n.withNodeIDs(ctx, given); err != nil {
		return info, err
	}
	v := n.views.Get()
	from := v.ByName[source]
	if from == nil {
		return info, engine.ErrNoSuchGroup.Because("there is no group %q to create %.80q from", source, given.Name)
	}
	if g := v.ByName[given.Name]; g != nil {
		return g.GroupInfo, checkRepeat(g.GroupSpec, given, from.GroupSpec)
	}
	spec := inherit(given, from.GroupSpec)
	if err := cmp.Or(n.CheckSpec(spec), catalogue.CheckName(v.State, spec), n.checkNodesRun(v, spec)); err != nil {
		return info, err
	}
	if service.IsDeployed(spec.Machine) {
		if _, err := n.builds.Copy(ctx, spec.Name, by, programs.Ref{Group: source, Machine: spec.Machine}); err != nil {
			return info, notCreated(spec.Name, err)
		}
	}
	info, err = n.CreateGroup(ctx, spec)
	if g := n.views.Get().ByName[spec.Name]; g != nil && errors.Is(err, engine.ErrConflict) { // an earlier attempt has come first
		return g.GroupInfo, checkRepeat(g.GroupSpec, given, from.GroupSpec)
	}
	return info, err
}

// checkNodesRun returns an error that a back end retries, if a new group only lacks nodes that are down.
func (n *Node) checkNodesRun(v *view.View, spec service.GroupSpec) error {
	able := slices.DeleteFunc(slices.Clone(v.State.Nodes), func(c catalogue.Node) bool { return !c.MayVote() })
	live := len(n.gossip.Roster(v).VoteCandidates())
	if len(spec.Nodes) > 0 || live >= spec.Replicas || len(able) < spec.Replicas {
		return nil
	}
	return engine.ErrNoQuorum.Because("group %q was not created: it needs %d nodes, and only %d of %d run; retry when the others are back",
		spec.Name, spec.Replicas, live, len(able))
}

// notCreated is for a failed copy. The program may be listed all the same, but there is no group.
func notCreated(group string, err error) error {
	kind := engine.AsError(err)
	if kind.Happened != engine.No {
		kind = engine.ErrNoQuorum
	}
	return kind.Because("group %q was not created: %s", group, engine.AsError(err).Message)
}

// inherit gives a spec another's machine, and those of its settings that the spec leaves out. Durability and options
// belong to an engine. Nodes are never inherited.
func inherit(s, from service.GroupSpec) service.GroupSpec {
	s.Machine, s.Engine = from.Machine, cmp.Or(s.Engine, from.Engine)
	if s.Engine == from.Engine {
		s.Durability = cmp.Or(s.Durability, from.Durability)
		if len(s.Options) == 0 {
			s.Options = from.Options
		}
	}
	s.Replicas = cmp.Or(s.Replicas, len(s.Nodes), from.Replicas)
	s.Quota, s.OnCrash = cmp.Or(s.Quota, from.Quota), cmp.Or(s.OnCrash, from.OnCrash)
	l, other := &s.Limits, from.Limits
	l.CommandBytes = cmp.Or(l.CommandBytes, other.CommandBytes)
	if l.ResultBytes == 0 && l.CommandBytes <= other.CommandBytes { // or else it follows the longer commands
		l.ResultBytes = other.ResultBytes
	}
	l.Sessions, l.SessionWindow = cmp.Or(l.Sessions, other.Sessions), cmp.Or(l.SessionWindow, other.SessionWindow)
	l.SessionResultBytes = cmp.Or(l.SessionResultBytes, other.SessionResultBytes)
	l.Keys, l.KeySeconds = cmp.Or(l.Keys, other.Keys), cmp.Or(l.KeySeconds, other.KeySeconds)
	l.BacklogBytes = cmp.Or(l.BacklogBytes, other.BacklogBytes)
	l.CompareSeconds = cmp.Or(l.CompareSeconds, other.CompareSeconds)
	return s
}

// checkRepeat returns an error unless a group that exists may be the outcome of the same request. The source may have
// changed since, so only the name of its program counts, and the settings that the request gives.
func checkRepeat(have, given, source service.GroupSpec) error {
	want := inherit(given, have)
	what, h, w := catalogue.Difference(have, want)
	switch {
	case programOf(have.Machine) != programOf(source.Machine):
		what, h, w = "the program", programOf(have.Machine), programOf(source.Machine)
	case want.Quota != have.Quota:
		what, h, w = "the quota", have.Quota, want.Quota
	case want.OnCrash.Stored() != have.OnCrash:
		what, h, w = "on_crash", cmp.Or(have.OnCrash, service.Halt), want.OnCrash
	case what == "":
		return nil
	}
	return engine.ErrConflict.Because("there is a group %q already, where %s is %v and not %v: choose another name", have.Name, what, h, w)
}

// programOf returns a machine without its version and checksum, such as deployed:orders.
func programOf(machine string) string { return machine[:strings.IndexAny(machine+"@", "@+")] }
