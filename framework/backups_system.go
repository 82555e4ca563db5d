package framework

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/placer"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// restoreCatalogue restores a backup of the system group. It never replaces the catalogue,
// because the cluster's nodes and groups have changed since the backup. Instead it creates the
// groups that the cluster lacks, which refuse commands until they are restored too, and may add access rules (restoreAccess). It
// uses ordinary commands for this, so nodes of all releases get the same result.
func (n *Node) restoreCatalogue(ctx context.Context, r io.Reader, o service.RestoreOptions) (rep service.SnapshotReport, err error) {
	info, state, err := replica.ReadBackup(r, catalogue.OpenedName, catalogue.SnapshotBytesMax)
	if err != nil {
		return rep, err
	}
	old, err := catalogue.Decode(state)
	if err != nil {
		return rep, engine.ErrInvalid.Because("the backup cannot be used: %s; nothing was changed", err)
	}
	if n.Cluster() == (engine.UUID{}) {
		return rep, identity.ErrNotFormed
	}
	n.catalogue.Renew(ctx)
	v := n.views.Get()
	withAccess, err := restoresAccess(v.State, old, o.Access)
	if err != nil {
		return rep, err
	}
	if was, is := old.FeatureLevel(), v.State.FeatureLevel(); was > is {
		return rep, engine.ErrInvalid.Because("the backup is at feature level %d and the cluster at level %d: upgrade all nodes first, see 'diarchy upgrade status'; nothing was changed", was, is)
	}
	rep, done := info.SnapshotReport, &service.CatalogueReport{}
	rep.Catalogue = done
	var missing []*catalogue.Group
	for i := range old.Groups {
		switch g := &old.Groups[i]; {
		case g.System:
		case v.ByName[g.Name] != nil:
			done.Existed = append(done.Existed, g.Name)
		default:
			g.InheritAccess = o.InheritAccess
			if err := catalogue.CheckName(v.State, g.GroupSpec); err != nil {
				return rep, err
			}
			missing = append(missing, g)
		}
	}
	specs, err := n.specsHere(old, missing, n.survey.AskCapacity(ctx))
	if err != nil {
		return rep, err
	}
	for i, spec := range specs {
		spec.ForRestore = true
		if err := n.createAgain(ctx, old, missing[i], spec); err != nil {
			return rep, engine.ErrMaybe.Because("group %q: %s; %d of %d missing groups were created: restore the backup again to create the others", spec.Name, err, i, len(specs))
		}
		done.Created = append(done.Created, spec.Name)
	}
	if withAccess {
		done.Access, err = n.restoreAccess(ctx, old)
	}
	return rep, err
}

// specsHere returns the settings with which groups of a backup can be created in this
// cluster. It checks them all, so that a restore that cannot succeed changes nothing.
func (n *Node) specsHere(old *catalogue.State, missing []*catalogue.Group, reports health.Survey) ([]service.GroupSpec, error) {
	v := n.views.Get()
	live := n.gossip.Roster(v).VoteCandidates()
	specs := make([]service.GroupSpec, 0, len(missing))
	for _, g := range missing {
		spec := g.GroupSpec
		spec.Nodes = nil
		for _, id := range g.Nodes {
			if here := v.SameNode(old, id); here != "" {
				spec.Nodes = append(spec.Nodes, here)
			}
		}
		refused := errors.Join(v.State.CheckFree(spec.Nodes), v.State.CheckVotes(spec.Nodes...))
		unable := func(id engine.NodeID) bool { return placer.CannotRun(v.State, id, reports[id].Info, spec) != "" }
		if len(spec.Nodes) < len(g.Nodes) || slices.ContainsFunc(spec.Nodes, unable) || refused != nil || !g.IsTied() {
			spec.Nodes = nil // the catalogue chooses among the nodes that exist and stay
		}
		err := n.CheckSpec(spec)
		if err == nil {
			err = n.checkLevelOf(spec)
		}
		if err == nil && service.IsDeployed(spec.Machine) && v.State.Program(spec.Name, spec.Machine) == nil {
			err = catalogue.NotDeployed(spec.Name, spec.Machine)
		}
		if err == nil && len(spec.Nodes) == 0 && len(live) < spec.Replicas {
			err = catalogue.TooFewNodes(spec, len(live))
		}
		if err == nil {
			_, err = placer.ForNewGroup(v.State, live, reports, spec)
		}
		if err != nil {
			return nil, engine.ErrInvalid.Because("%s; nothing was changed. To restore the others, first create a group %q with settings that this cluster can run", err, spec.Name)
		}
		specs = append(specs, spec)
	}
	if have := len(v.State.Groups); have+len(specs) > catalogue.GroupsMax {
		return nil, engine.ErrTooLarge.Because("the cluster has %d groups and the backup %d others, and a cluster takes %d; nothing was changed", have, len(specs), catalogue.GroupsMax)
	}
	return specs, nil
}

// createAgain creates a group of an old catalogue. If the operator had chosen a node or
// zone for the group's leader, and this cluster has that node or zone, the choice is
// restored too.
func (n *Node) createAgain(ctx context.Context, old *catalogue.State, g *catalogue.Group, spec service.GroupSpec) error {
	if _, err := n.CreateGroup(ctx, spec); err != nil {
		return err
	}
	v := n.views.Get()
	at := service.LeaderPlace{Node: string(v.SameNode(old, g.LeaderNode)), Zone: g.LeaderZone}
	if v.State.CheckZones(strings.Split(at.Zone, ",")) != nil {
		at.Zone = ""
	}
	if at == (service.LeaderPlace{}) || v.State.FeatureLevel() < level.LeaderPlaces || catalogue.RestrictionsOf(v.State, spec.Engine).NoTransfer {
		return nil
	}
	return n.PlaceLeader(ctx, g.Name, at)
}

// restoresAccess reports whether a restore adds the grants of a backup, given service.RestoreOptions.Access. The cluster's
// own backup adds none, because the cluster knows which were revoked since.
func restoresAccess(s, backup *catalogue.State, wanted *bool) (bool, error) {
	isBegun := s.Restored != nil && s.Restored.Cluster == backup.Cluster && s.Restored.Number == backup.Number
	switch {
	case len(backup.Access) == 0, backup.Cluster == s.Cluster:
		return false, nil
	case wanted == nil:
		return false, engine.ErrConflict.Because("the backup has access rules: add --access to let this cluster accept its tokens, " +
			"also those that were revoked since, or --no-access to leave them out; nothing was restored")
	case *wanted && !isBegun && (s.Restored != nil || len(s.Access) > 0):
		return false, engine.ErrConflict.Because("this cluster has access rules, or has got those of another backup, and so takes none from this one: " +
			"restore with --no-access, or into a new cluster; nothing was restored")
	}
	return *wanted, nil
}

// restoreAccess stores the access rules of a backup. If an earlier restore of the same backup was interrupted, it adds
// those that are still missing.
func (n *Node) restoreAccess(ctx context.Context, old *catalogue.State) (names []string, err error) {
	for _, g := range old.Access {
		r := catalogue.RestoredGrant{Cluster: old.Cluster, Number: old.Number, Name: g.Name}
		if !n.views.Get().State.NeedsGrant(r) {
			continue
		}
		c := catalogue.Command{Op: catalogue.OpGrant, Grant: &g, Restored: &r, Destroyed: catalogue.DestroyedNames(old, &g)}
		if err := n.changeAccess(ctx, c, nil); err != nil {
			return names, engine.ErrMaybe.Because("access %q: %s; restore the backup again to restore this access and those after it", g.Name, err)
		}
		names = append(names, g.Name)
	}
	return names, nil
}
