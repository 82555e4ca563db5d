package datadir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/eras"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/storage"
)

// ExportConfig is framework.ExportConfig, which describes the fields.
type ExportConfig struct {
	DataDir, Group, TempDir string
	Engines                 map[string]engine.Driver
	Logger                  *slog.Logger
}

// Export is framework.ExportLocal. No engine offers its log unless it runs and leads. So this recovers a copy of the
// replica with itself as the only member, as a dry run of Recover does, and lets that run without a network.
func Export(ctx context.Context, c ExportConfig, w io.Writer) (from string, rep service.SnapshotReport, err error) {
	r := &recovery{c: RecoverConfig{Engines: c.Engines, Logger: c.Logger}.withDefaults()}
	r.dir, r.name = At(storage.OS, c.DataDir, r.c.Logger), func(id engine.NodeID) string { return string(id) }
	if r.node, err = r.dir.loadNodeRecord(); err != nil {
		return "", rep, fmt.Errorf("%s is not a node's data directory: %w", c.DataDir, err)
	}
	inUse := r.dir.Lock()
	defer r.dir.Unlock()
	found, err := r.dir.findAtRest(c.Group, inUse)
	if err != nil {
		return "", rep, err
	}
	r.record, r.source, r.peers = found.Record, found.path, []engine.NodeID{r.node.ID}
	if rep, err = r.export(ctx, filepath.Join(c.TempDir, "copy"), w); err != nil {
		return "", rep, fmt.Errorf("export %s: %w", found.path, err)
	}
	return found.path, rep, nil
}

func (r *recovery) export(ctx context.Context, draft string, w io.Writer) (rep service.SnapshotReport, _ error) {
	if err := r.checkEngine(r.record.Group.Engine); err != nil {
		return rep, err
	}
	record, err := r.prepareLatest(ctx, draft)
	if err != nil {
		return rep, err
	}
	g := &record.Group
	if g.Switch != nil {
		return rep, engine.ErrUnsupported.Because("the replica has stopped in the middle of a switch of engines: try that of another node")
	}
	return replica.ExportCopy(ctx, replica.GroupConfig{
		Cluster: r.node.Cluster, Self: r.node.ID, Dir: filepath.Join(draft, replicaDir), Logger: r.c.Logger,
		// The export has the replica's own history, not that of the copy.
		Identity: engine.GroupIdentity{ID: g.ID, Incarnation: r.record.Group.Incarnation, Name: g.Name},
		Engine:   eras.Alone(r.c.Engines[g.Engine], g.Incarnation), Era: g.Era, Durability: g.Durability, EngineOptions: g.Options,
		CreatedLevel: g.Level, NodeLevel: r.node.Format, MachineName: g.OriginalMachine(), Limits: g.OriginalLimits(), FirstQuota: g.OriginalQuota(),
		Recreated: g.Recreated,
	}, w)
}

// A storedReplica is a directory with a replica, which may have been set aside.
type storedReplica struct {
	Record
	path string
}

func (s storedReplica) mayRun() bool {
	return !s.Removed && filepath.Base(s.path) == s.Group.ID.String()
}

// findAtRest returns the one replica that has a group's name, or is in the directory of that name. If the data directory
// could not be locked, those that the node may be writing do not count.
func (d *Dir) findAtRest(name string, lockErr error) (storedReplica, error) {
	var found []storedReplica
	var groups []string
	for _, dir := range d.groupDirNames() {
		record, err := d.readGroupRecordIn(d.join(groupsDir, dir), engine.UUID{})
		switch {
		case err != nil && dir == name:
			return storedReplica{}, err
		case err != nil, !record.Started, strings.HasSuffix(dir, draftSuffix), strings.HasSuffix(dir, discardedSuffix):
			continue
		case record.Group.Name == name || dir == name:
			found = append(found, storedReplica{record, d.join(groupsDir, dir)})
		}
		groups = append(groups, record.Group.Name)
	}
	if slices.Sort(groups); len(found) == 0 {
		return storedReplica{}, engine.ErrNoSuchGroup.Because("no replica of group %q is in %s; there are: %s",
			name, d.path, strings.Join(slices.Compact(groups), ", "))
	}
	if lockErr != nil {
		found = slices.DeleteFunc(found, storedReplica.mayRun)
	}
	switch {
	case len(found) == 0 && errors.Is(lockErr, engine.ErrConflict):
		return storedReplica{}, engine.ErrConflict.Because("the only replica of group %q in %s belongs to a node that runs: "+
			"export it through that node, or stop the node", name, d.path)
	case len(found) == 0:
		return storedReplica{}, lockErr
	case len(found) > 1:
		return storedReplica{}, engine.ErrInvalid.Because("%s has several replicas of groups called %q: in place of the name, give one of %s",
			d.path, name, describeAll(found))
	}
	return found[0], nil
}

func describeAll(replicas []storedReplica) string {
	var texts []string
	for _, s := range replicas {
		kind := "kept"
		if s.mayRun() {
			kind = "the present one"
		}
		texts = append(texts, fmt.Sprintf("%s (%s)", filepath.Base(s.path), kind))
	}
	return strings.Join(texts, ", ")
}
